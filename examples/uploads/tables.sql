-- The last two tables have no keys, so that an effect applied twice would show.
CREATE TABLE uploads (id text PRIMARY KEY);
CREATE TABLE printed (upload text NOT NULL, document text NOT NULL);
CREATE TABLE reports (upload text NOT NULL, document text NOT NULL, status text NOT NULL);
