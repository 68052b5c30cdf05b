<?php
// Sends with a plain INSERT. Arguments: host, port, database, user and password.
declare(strict_types=1);

function send(PDO $db, string $id, bool $commit): void
{
    $db->beginTransaction();
    $db->prepare('INSERT INTO sendoff_outbox (id, source, topic, `key`, body) VALUES (?, ?, ?, ?, ?)')
        ->execute([$id, 'shop', 'orders.placed', 'Zoë', '{"item":"🎪 \\"tent\\""}']);
    $commit ? $db->commit() : $db->rollBack();
}

[, $host, $port, $database, $user, $password] = $argv;
$db = new PDO("mysql:host=$host;port=$port;dbname=$database", $user, $password);
send($db, 'first', true);
send($db, 'cancelled', false);
$db->setAttribute(PDO::ATTR_EMULATE_PREPARES, false);
send($db, 'second', true);
try {
    send($db, 'first', true);
} catch (PDOException $error) {
    echo $error->errorInfo[1];
}
