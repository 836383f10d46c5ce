// Package migration compares a migrated bsmtpd with the Postfix that it replaces. For each seed, it generates a Postfix
// configuration, runs "bsmtpd migrate postfix", sends the same messages to both servers and compares what happens to them.
//
// The test runs in network and mount namespaces of its own. It needs Linux, root and Postfix.
package migration
