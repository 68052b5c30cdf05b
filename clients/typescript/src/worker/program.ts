// What it takes to run the `sendoff` binary.

export interface Binary {
  path: string;
  /** The one to speak with it. */
  protocol: 1 | 2 | 3 | 4 | 5;
}

export interface Program {
  binary: Binary;
  env: NodeJS.ProcessEnv;
}
