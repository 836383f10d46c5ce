// Package soak simulates a small provider with real processes. It runs three nodes, FreeRADIUS, a DNS server,
// Rspamd and clamd. Thirty customers with various mail servers and intermittent links exchange mail with remote
// domains. A week is compressed into minutes. An independent ledger records the kind and outcome of every message,
// and an HTML report summarizes the run.
//
// "make provider" runs the simulation by hand, and a short version runs as a test. It requires Linux network
// namespaces.
package soak
