// Package harness plays the world around the finished program: senders, customers
// with servers that go on and off, access servers that tell of logins, and a ledger
// of what was promised and what came.
package harness
