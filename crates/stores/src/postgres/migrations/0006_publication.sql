-- A table in a publication needs a replica identity before rows can be deleted from it, and this one
-- has no primary key. Change data capture tools often create a publication FOR ALL TABLES.
ALTER TABLE sendoff.tally REPLICA IDENTITY FULL;
