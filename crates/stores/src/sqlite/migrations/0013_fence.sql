-- The fence, which stops the relays and workers of 0.1.x that are still running.
--
-- Each of their transactions checks the schema's version, so only their handlers need more. An old
-- worker's claims get other tokens, and its handlers can then no longer commit.
UPDATE sendoff_outbox_worker SET id = substr(id, 1, length(id) - 7) || '/worker' WHERE id LIKE '%-worker';
UPDATE sendoff_outbox_delivery SET claim = claim + 1, worker = substr(worker, 1, length(worker) - 7) || '/worker'
 WHERE claim IS NOT NULL AND worker LIKE '%-worker';

DROP TRIGGER IF EXISTS sendoff_outbox_refuse_old_relay;

-- The items that stay are the subscribers of 0.1.3 whose waiting copies no worker has converted yet.
DELETE FROM sendoff_item
 WHERE tenant = '$sendoff.workers' OR tenant = '$sendoff.subscribers' AND (expires_at IS NOT NULL OR value LIKE '% ');
