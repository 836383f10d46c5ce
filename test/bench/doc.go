// Command bench compares the performance of bsmtpd, Postfix and Exim. They alternate within one run, on the same file
// system and with the same load. "make bench" runs all scenarios, and
//
//	go run ./test/bench -only accept4k,drain -quick
//
// runs selected ones with small counts, as a smoke test. The output is a table of results, as medians of three
// rounds, and their targets. It is also written to results.json and results.md in .cache/bench.
//
// The main types are bench (one run), scenario, server (such as bsmtpd, localCluster, postfix and exim) and
// measurement (one row of the table).
//
// Measuring the peers requires root and their Debian packages, which test/scripts/peers.sh installs. Otherwise
// only bsmtpd is measured. Comparisons use smtp-source and smtp-sink from Postfix to send and receive mail.
// Built-in clients and servers cover what those tools cannot: many accounts, a slow link and per-message timing.
//
// Everything runs on loopback, under one working directory, in processes that exit with this one. Queues are not
// removed until the end of the run, because ext4 creates files slowly for minutes after many have been deleted.
package main
