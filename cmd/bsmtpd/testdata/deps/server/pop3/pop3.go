package pop3 // want the README.md of server does not list pop3
