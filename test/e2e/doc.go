// Package e2e tests the main path of a message through the built program: accept, queue, RADIUS login, deliver.
// It also tests that an address resolves alike for each source of mail.
// It needs only Go and runs as any user. The main path is in the unit tier.
package e2e
