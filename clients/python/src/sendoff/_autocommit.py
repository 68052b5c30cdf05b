"""Takes a SQLAlchemy connection out of AUTOCOMMIT mode for one transaction.

`execution_options` cannot do this. It refuses a session that has begun, and SQLAlchemy 1.4 does not restore the mode.
"""

from typing import Any


class Autocommit:
    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._driver = connection.connection.dbapi_connection
        self._record = connection.connection._connection_record
        self._is_suspended = False

    def suspend(self) -> None:
        level = self._connection.get_isolation_level()
        # A session returns its connection to the pool during its commit. The pool runs this callback first.
        self._record.finalize_callback.append(self._restore)
        self._is_suspended = True
        self._connection.dialect.set_isolation_level(self._driver, level)

    def resume(self) -> None:
        """Restores the mode of a connection that has not returned to its pool."""
        if self._is_suspended and self._record.dbapi_connection is self._driver:
            self._record.finalize_callback.remove(self._restore)
            self._restore(self._driver)

    def _restore(self, _: object) -> None:
        self._is_suspended = False
        try:
            # On MySQL and SQLite, the change of mode would commit an open transaction.
            self._driver.rollback()
            self._connection.dialect.set_isolation_level(self._driver, "AUTOCOMMIT")
        except BaseException as error:
            # In the wrong mode, the connection would lose its next user's writes.
            self._record.invalidate(error)
            if not isinstance(error, Exception):
                raise
