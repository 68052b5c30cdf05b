-- A logical subscriber is migrated before its publisher, and then receives a version that it already
-- has. The duplicate key would stop the replication of the application's tables too.
CREATE OR REPLACE FUNCTION sendoff.skip_recorded_version() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF EXISTS (SELECT FROM sendoff.schema_version v WHERE v.version = NEW.version) THEN RETURN NULL; END IF;
    RETURN NEW;
END
$$;
CREATE OR REPLACE TRIGGER skip_recorded_version BEFORE INSERT ON sendoff.schema_version
    FOR EACH ROW EXECUTE FUNCTION sendoff.skip_recorded_version();
ALTER TABLE sendoff.schema_version ENABLE REPLICA TRIGGER skip_recorded_version;

