//! A trigger that records every retry or quarantine written by a relay other than the lane's owner.
//!
//! Injected publish failures name their relay, which stores that error text with the publish
//! result. Takeovers wait for settlements in progress, so the trigger sees the current owner.

/// The relay's sessions have a search path without `public`.
pub(super) const IN_POSTGRES: &str = "
    CREATE TABLE public.unowned_settle (detail text NOT NULL);
    CREATE FUNCTION public.audit_settle() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        INSERT INTO public.unowned_settle
        SELECT format('row %s, whose lane %s owns: %s', NEW.seq, l.owner, NEW.last_error)
          FROM sendoff.lane l
         WHERE l.lane = NEW.lane
           AND l.owner IS DISTINCT FROM split_part(NEW.last_error, ' by relay ', 2);
        RETURN NULL;
    END $$;
    CREATE TRIGGER audit_settle AFTER UPDATE ON sendoff.outbox FOR EACH ROW
        WHEN (NEW.last_error LIKE '% by relay %'
              AND (NEW.attempts > OLD.attempts
                   OR NEW.quarantined_at IS NOT NULL AND OLD.quarantined_at IS NULL))
        EXECUTE FUNCTION public.audit_settle();";

pub(super) const IN_SQLITE: &str = "
    CREATE TABLE unowned_settle (detail TEXT NOT NULL);
    CREATE TRIGGER audit_settle AFTER UPDATE ON sendoff_outbox
        WHEN new.last_error LIKE '% by relay %'
             AND (new.attempts > old.attempts
                  OR new.quarantined_at IS NOT NULL AND old.quarantined_at IS NULL)
    BEGIN
        INSERT INTO unowned_settle
        SELECT 'row ' || new.seq || ', whose lane ' || ifnull(l.owner, 'nobody') || ' owns: '
               || new.last_error
          FROM sendoff_lane l
         WHERE l.lane = new.lane
           AND l.owner IS NOT substr(new.last_error, instr(new.last_error, ' by relay ') + 10);
    END;";

pub(super) const IN_MYSQL: &str = "
    CREATE TABLE unowned_settle (no SERIAL PRIMARY KEY, detail BLOB NOT NULL);
    DELIMITER //
    CREATE TRIGGER audit_settle AFTER UPDATE ON sendoff_outbox FOR EACH ROW
    IF NEW.last_error LIKE '% by relay %'
       AND (NEW.attempts > OLD.attempts
            OR NEW.quarantined_at IS NOT NULL AND OLD.quarantined_at IS NULL) THEN
        INSERT INTO unowned_settle (detail)
        SELECT CONCAT('row ', NEW.seq, ', whose lane ', IFNULL(l.owner, 'nobody'), ' owns: ',
                      NEW.last_error)
          FROM sendoff_lane l
         WHERE l.lane = NEW.lane
           AND NOT l.owner <=> SUBSTRING_INDEX(NEW.last_error, ' by relay ', -1);
    END IF//";

pub(super) const VIOLATIONS: &str = "SELECT detail FROM unowned_settle";
