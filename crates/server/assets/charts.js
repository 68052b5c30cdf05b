// Draws a page's charts from the points in #history.

/** @typedef {[atMs: number, ...byChart: (number | null)[]]} Point */

const compact = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 }).format;
/** @type {Map<HTMLElement, uPlot>} */
const charts = new Map();

/** @param {number} ms */
function duration(ms) {
  if (ms < 1000) return `${compact(ms)} ms`;
  if (ms < 180_000) return `${compact(ms / 1000)} s`;
  return ms < 7_200_000 ? `${Math.round(ms / 60_000)} min` : `${compact(ms / 3_600_000)} h`;
}

/**
 * @param {uPlot} chart
 * @param {number} seconds
 */
function clock(chart, seconds) {
  const isShort = (chart.scales.x.max ?? 0) - (chart.scales.x.min ?? 0) < 300;
  return new Date(seconds * 1000).toLocaleTimeString("en-GB", { timeStyle: isShort ? "medium" : "short" });
}

/**
 * A line needs two values, so a single one is drawn as a dot.
 * @param {uPlot} chart
 */
function hasOneValue(chart) {
  return Array.from(chart.data[1]).filter((value) => typeof value === "number").length === 1;
}

/**
 * @param {HTMLElement} element
 * @param {uPlot.AlignedData} data
 */
function create(element, data) {
  const isTime = element.dataset.chart === "lag" || element.dataset.chart === "duration";
  const format = isTime ? duration : compact;
  /** @param {string} name */
  const color = (name) => getComputedStyle(element).getPropertyValue(name).trim();
  const axis = { stroke: () => color("--muted"), font: `11px ${color("font-family")}`, ticks: { show: false } };
  /** @param {uPlot} chart */
  const showValue = (chart) => {
    const index = chart.cursor.idx ?? -1;
    const value = chart.data[1][index];
    element.dataset.value = typeof value === "number" ? `${format(value)} at ${clock(chart, chart.data[0][index])}` : "";
  };
  /** @type {uPlot.Options} */
  const options = {
    width: element.clientWidth,
    height: element.clientHeight,
    padding: [8, 28, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false } },
    hooks: { setCursor: [showValue] },
    scales: {
      x: { range: (_, min, max) => [Math.min(min, max - 30), max] },
      y: { range: (_chart, _min, max) => [0, Math.max(max * 1.15, element.dataset.chart === "lag" ? 1000 : 2)] },
    },
    axes: [
      { ...axis, size: 24, space: 70, grid: { show: false }, values: (chart, ticks) => ticks.map((tick) => clock(chart, tick)) },
      {
        ...axis,
        size: isTime ? 50 : 38,
        grid: { stroke: () => color("--line"), width: 1 },
        values: (_, ticks) => ticks.map((tick) => format(tick)),
      },
    ],
    series: [{}, { stroke: () => color("--tone"), fill: () => `${color("--tone")}22`, width: 2, spanGaps: ["duration", "failures"].includes(element.dataset.chart ?? ""), points: { show: hasOneValue } }],
  };
  return new uPlot(options, data, element);
}

function draw() {
  for (const [element, chart] of charts) {
    if (element.isConnected) continue;
    chart.destroy();
    charts.delete(element);
  }
  /** @type {Point[]} */
  const points = JSON.parse(document.getElementById("history")?.textContent ?? "[]");
  if (points.length === 0) return;
  document.querySelectorAll("[data-chart]").forEach((element, index) => {
    if (!(element instanceof HTMLElement)) return;
    /** @type {uPlot.AlignedData} */
    const data = [points.map((point) => point[0] / 1000), points.map((point) => point[index + 1])];
    const chart = charts.get(element) ?? create(element, data);
    charts.set(element, chart);
    chart.setSize({ width: element.clientWidth, height: element.clientHeight });
    chart.setData(data);
  });
}

document.addEventListener("refreshed", draw);
addEventListener("resize", draw);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);
draw();
