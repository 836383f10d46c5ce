// Package harness runs the built program in tests, and simulates the systems around it.
//
// A test package calls Main from its TestMain. A test then creates a Server, which it can configure, start, stop
// and kill, and call by command line, API or SMTP. Poll, Retry and Until wait for a state; no test should sleep and
// assume one. Run and Start run other programs.
//
// The simulated systems are senders (Load), customers' mail servers (Customer, SMTPSink), network access servers
// (AccessServer) and DNS (DNSServer). A Ledger compares the acknowledged messages with the delivered ones.
package harness
