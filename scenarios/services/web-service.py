#!/usr/bin/python3
# Keeps the numbers that it is sent, and lists them.
import http.server, os, sqlite3

database = sqlite3.connect("numbers.db")
database.execute(f"pragma synchronous={os.environ['SYNCHRONOUS']}")
database.execute("create table if not exists numbers (number integer primary key, key text)")

class Service(http.server.BaseHTTPRequestHandler):
    def answer(self, text):
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def do_POST(self):
        with database:
            database.execute("insert into numbers (key, number) values (?, ?)", self.path.split("/")[1:])
        self.answer("kept\n")

    def do_GET(self):
        rows = database.execute("select number from numbers where key = ?", [self.path.strip("/")])
        self.answer("".join(f"{number}\n" for number, in rows))

http.server.HTTPServer(("", 8000), Service).serve_forever()
