// Package soak is a small provider in a box: three nodes, FreeRADIUS, a name server, Rspamd and
// clamd, thirty customers with mail servers of many kinds behind lines that come and go, and a world that
// writes to them and gets their mail. A week passes there in minutes. A book is kept outside of what each
// message was meant to be and what became of it, and at its end a page tells the whole. "make provider"
// starts it for people; its short form is a test. It runs where networks of its own can be made, on Linux.
package soak
