// Prints medians, ranges and ratios as Markdown tables.

import type { Figures } from "./meter.ts";
import { GO_SIDES } from "./sides.ts";
import { type Bound, CHILD_MIB, type Series, TARGETS } from "./targets.ts";
import { type Traffic, WORKLOADS } from "./workloads.ts";

/** Each side's rounds. */
export type Runs = Map<string, Figures[]>;

export type Verdict = [title: string, measured: number[], bound: Bound];

export function median(numbers: number[]): number {
  return numbers.toSorted((a, b) => a - b)[numbers.length >> 1];
}

export function summary(numbers: number[], digits: number): string {
  if (!numbers.some(Boolean)) return "";
  const [middle, low, high] = [median(numbers), Math.min(...numbers), Math.max(...numbers)].map((number) => number.toFixed(digits));
  return numbers.length > 1 ? `${middle} (${low}–${high})` : middle;
}

/** Each round's ratio to the best of the others in that round. */
export function ratios(own: Figures[], others: Figures[][], figure: keyof Figures, best = Math.max): number[] {
  return own.map((run, round) => Number(run[figure]) / best(...others.map((theirs) => Number(theirs[round][figure]))));
}

/** Among the sides in the same language: the rival, or else all peers, or else the first side. */
function comparedWith(runs: Runs, name: string, rival?: string): Figures[][] {
  const alike = [...runs].filter(([other]) => GO_SIDES.includes(other) === GO_SIDES.includes(name));
  const choices = [alike.filter(([other]) => other === rival), alike.filter(([other]) => !other.startsWith("sendoff"))];
  return (choices.find((choice) => choice.length > 0) ?? alike.slice(0, 1)).map(([, rounds]) => rounds);
}

export function printTable(titles: string[], rows: (string | number)[][]): void {
  const rule = titles.map((_, column) => (column === 0 ? "---" : "--:"));
  console.log([titles, rule, ...rows].map((cells) => `| ${cells.join(" | ")} |\n`).join(""));
}

export function printRuns(traffic: Traffic, workload: string, runs: Runs): void {
  const isLive = traffic === "live";
  const rows = [...runs].map(([name, own]) => {
    const of = (figure: keyof Figures, digits = 0): string => summary(own.map((run) => Number(run[figure])), digits);
    const speed = isLive
      ? [of("p50_ms", 1), summary(ratios(own, comparedWith(runs, name), "p50_ms", Math.min), 2), of("p99_ms", 1)]
      : [summary(ratios(own, comparedWith(runs, name, WORKLOADS[workload].rival), "per_s"), 2), of("whole_per_s")];
    return [name, of("per_s"), ...speed, of("postgres_us"), of("application_us"), of("child_us"), of("wal_bytes"), of("child_mib")];
  });
  const speed = isLive ? ["p50 ms", "ratio", "p99 ms"] : ["ratio", "with the start"];
  printTable([`${workload}, ${traffic}`, "messages/s", ...speed, "PostgreSQL µs", "application µs", "child µs", "WAL bytes", "child MiB"], rows);
}

export function printVerdicts(verdicts: Verdict[]): void {
  const rows = verdicts.map(([title, measured, bound]) => {
    const [text, isMet] = "min" in bound ? [`≥ ${bound.min}`, median(measured) >= bound.min] : [`≤ ${bound.max}`, median(measured) <= bound.max];
    if (measured.length === 0) return [title, "", text, "not measured"];
    return [title, summary(measured, 2) || "0", text, isMet ? "met" : "MISSED"];
  });
  printTable(["", "measured", "target", "result"], rows);
}

export function printTargets(results: Map<Series, Figures[]>, more: Verdict[]): void {
  const verdicts = TARGETS.map(({ title, figure, of, to, bound }): Verdict => {
    const [own, ...others] = [of, ...to].map((series) => results.get(series));
    return [title, own && others.every((rounds) => rounds !== undefined) ? ratios(own, others, figure) : [], bound];
  });
  const peaks = [...results].filter(([series]) => / sendoff(?!-other)/.test(series)).flatMap(([, rounds]) => rounds.map((run) => run.child_mib));
  printVerdicts([...verdicts, ...more, ["The child's peak in MiB", peaks.length > 0 ? [Math.max(...peaks)] : [], CHILD_MIB]]);
  console.log("Other targets: to the baseline, a rate of 0.9 and a p50 of 1.1; beside a million deliveries, a rate of 0.8; the static binary, a rate of 0.9.");
}
