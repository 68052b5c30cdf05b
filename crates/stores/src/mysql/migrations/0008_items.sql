-- Small records, such as the subscribers of workers. One without expires_at lasts forever.
CREATE TABLE IF NOT EXISTS sendoff_item (
    tenant     VARBINARY(255) NOT NULL,
    `key`      VARBINARY(1024) NOT NULL,
    value      LONGBLOB NOT NULL,
    expires_at BIGINT,
    PRIMARY KEY (tenant, `key`)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
