-- BabelQueue's outbox table. An existing table is left as it is.
CREATE TABLE IF NOT EXISTS babelqueue_outbox (
    id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY,
    queue VARCHAR(255) NOT NULL,
    body LONGTEXT NOT NULL,
    status VARCHAR(16) NOT NULL DEFAULT 'pending',
    attempts INT NOT NULL DEFAULT 0,
    last_error VARCHAR(500) NULL,
    created_at DATETIME NOT NULL DEFAULT CURRENT_TIMESTAMP,
    published_at DATETIME NULL,
    failed_at DATETIME NULL,
    INDEX idx_outbox_pending (status, id)
) ENGINE = InnoDB DEFAULT CHARSET = utf8mb4
