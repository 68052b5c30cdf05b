-- Its body has backslashes in an ordinary string, and each session parses the body again.
ALTER FUNCTION sendoff.barrier_create(text, bytea[], text, jsonb, interval, text, bigint, text,
    boolean, boolean, boolean, text) SET standard_conforming_strings = on;

