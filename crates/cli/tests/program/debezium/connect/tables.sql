-- Outbox tables in two schemas, and an archive that inherits from one of them.
CREATE TABLE outboxevent (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text DEFAULT current_database(),
    aggregateid text, type text, payload jsonb, created timestamp DEFAULT '2024-02-29 12:00');
CREATE TABLE archive () INHERITS (outboxevent);
CREATE SCHEMA north;
CREATE TABLE north."OutboxEvent" (LIKE outboxevent INCLUDING ALL);

-- Keys repeat and alternate, so that ordering by key alone would reorder a partition.
CREATE FUNCTION write_events() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN
    FOR n IN 1..60 LOOP
        INSERT INTO outboxevent (aggregateid, type, payload)
        VALUES ('order-' || n % 9, 'Placed', jsonb_build_object('n', n, 'step', 1, 'note', 'a"b')),
               ('order-' || n % 9, 'Paid', jsonb_build_object('n', n, 'step', 2, 'note', 'c'));
        INSERT INTO north."OutboxEvent" (aggregateid, type, payload)
        VALUES ('invoice-' || n, 'Sent', jsonb_build_object('n', n, 'step', 3, 'note', 'd'));
    END LOOP;
    INSERT INTO archive SELECT * FROM ONLY outboxevent LIMIT 5;
    RETURN 120;
END $$;
