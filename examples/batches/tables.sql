-- The last two tables have no keys, so that an effect applied twice would show.
CREATE TABLE batches (id text PRIMARY KEY);
CREATE TABLE printed (batch text NOT NULL, document text NOT NULL);
CREATE TABLE reports (batch text NOT NULL, document text NOT NULL, status text NOT NULL);
