// Matches topics against patterns, as the relay does.

export function matches(pattern: string, topic: string): boolean {
  const tokens = topic.split(".");
  const wanted = pattern.split(".");

  const fits = wanted.at(-1) === ">" ? tokens.length >= wanted.length : tokens.length === wanted.length;
  return fits && wanted.every((token, index) => token === "*" || token === ">" || token === tokens[index]);
}
