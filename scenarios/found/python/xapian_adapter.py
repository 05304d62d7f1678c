"""A key-value adapter for Xapian."""

import xapian  # type: ignore
from key_value import Changes, serve


class Store:
    def __init__(self, directory: str) -> None:
        self.db = xapian.WritableDatabase(f"{directory}/store", xapian.DB_CREATE_OR_OPEN)

    def write(self, changes: Changes) -> None:
        self.db.begin_transaction()
        try:
            for key, value in changes.items():
                if value is None:
                    self.db.delete_document(key)
                else:
                    document = xapian.Document()
                    document.add_term(key)
                    document.set_data(value)
                    self.db.replace_document(key, document)
        except Exception:
            self.db.cancel_transaction()
            raise
        self.db.commit_transaction()

    def get(self, key: str) -> bytes | None:
        for posting in self.db.postlist(key):
            return bytes(self.db.get_document(posting.docid).get_data())
        return None

    def maintain(self) -> None:
        self.db.commit()

    def close(self) -> None:
        self.db.close()


serve(Store)
