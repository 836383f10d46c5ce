package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"bsmtpd/mail"
)

// scenario is a named benchmark that records one or more measurements.
type scenario struct {
	name        string
	description string
	timeout     time.Duration // the scenario is canceled after this time
	run         func(ctx context.Context, b *bench) error
}

// scenarios returns all scenarios in the order in which they run.
func scenarios() []scenario {
	return []scenario{
		{"wait-scanner", "wait for 120 messages after a login; the customer's server scans each for 0.5 s, ten at a time", 15 * time.Minute, waitScanner},
		{"wait-adsl", "the same wait at 2 Mbit/s, with 6 MB first in the queue", 15 * time.Minute, waitADSL},
		{"wait-isdn", "the same wait at 128 kbit/s, with small messages", 15 * time.Minute, waitISDN},
		{"wait-rspamd", "the same wait at 50 Mbit/s; the customer's server is Postfix with Rspamd", 15 * time.Minute, waitRspamd},
		{"push", "CPU time per login and delivery, 20,000 offline customers with one message; Postfix gets ETRN", 30 * time.Minute,
			pushScenario{divisor: 5, messages: 1, target: target{FractionOfPostfix: 1. / 3}}.run},
		{"push-tls", "push with STARTTLS, 2,000 customers", 8 * time.Minute, pushScenario{divisor: 50, messages: 1, startTLS: true}.run},
		{"push20", "push with 20 messages for each of 200 customers", 8 * time.Minute, pushScenario{divisor: 500, messages: 20}.run},
		{"push-failed", "push to 2,000 customers whose servers refuse connections", 8 * time.Minute,
			pushScenario{divisor: 50, messages: 1, refused: true}.run},
		{"mx", "accept mixed sizes for 10,000 accounts, a STARTTLS connection each, ECDSA and RSA certificates", 10 * time.Minute, mxDual},
		{"mx-rsa", "mx with only an RSA certificate", 10 * time.Minute, mxRSA},
		{"accept4k", "accept 4 KiB, 64 sessions, connections reused, no delivery; also compared with a bare go-smtp server (floor)", 5 * time.Minute, accept4k},
		{"accept4k-filtered", "accept4k with the spam filter enabled, using 3,000 different messages", 5 * time.Minute, accept4kFiltered},
		{"rspamd", "accept4k-filtered, compared with Postfix with Rspamd as a milter", 12 * time.Minute, compareWithRspamd},
		{"engines", "accept 4 KiB with Rspamd and clamd scanning; overhead of the built-in filter stages", 8 * time.Minute, acceptWithScanners},
		{"files", "CPU time to inspect attachments for executables and macros", 5 * time.Minute, inspectAttachments},
		{"accept64k", "accept 64 KiB, 16 sessions", 5 * time.Minute, accept64k},
		{"accept1m", "accept 1 MiB, 16 sessions", 5 * time.Minute, accept1m},
		{"disk", "accept 1 MiB, compared with direct disk writes with the same fsync count", 5 * time.Minute, diskThroughput},
		{"encrypted", "accept 4 KiB with and without encryption at rest", 5 * time.Minute, acceptEncrypted},
		{"memory", "memory use while 256 sessions send 4 KiB messages", 5 * time.Minute, memory256},
		{"through", "accept 4 KiB over 64 sessions and deliver to smtp-sink", 6 * time.Minute, deliver4k},
		{"relay1", "relay 4 KiB over 64 sessions to one remote domain", 6 * time.Minute, relayTo(1)},
		{"relay10", "relay 4 KiB over 64 sessions to 10 remote domains", 6 * time.Minute, relayTo(10)},
		{"relay100", "relay 4 KiB over 64 sessions to 100 remote domains", 6 * time.Minute, relayTo(100)},
		{"halfdead", "10 messages for each of 5,000 destinations, with and without 5,000 unresponsive destinations", 15 * time.Minute, relayHalfDead},
		{"drain", "flush 20,000 queued messages of 4 KiB to one customer's server", 8 * time.Minute, drain},
		{"line", "flush a queue over a 1 Mbit/s link with a 200 ms round trip", 8 * time.Minute, drainSlowLink},
		{"drops", "duplicates per drop of a slow and of a fast line with a 200 ms round trip, on one connection", 10 * time.Minute, countDuplicates},
		{"deep", "1,000,000 messages of 4 KiB queued for 100,000 accounts (Postfix: 100,000 for one destination)", 45 * time.Minute, deepQueue},
		{"pages", "portal response times with 100,000 accounts and 1,000,000 messages", 25 * time.Minute, portalLatency},
		{"login", "login to first byte at the customer's server, 100,000 accounts with mail, idle node", 6 * time.Minute, loginLatency},
		{"storm", "100,000 logins within 60 s, each with mail, 1,000 customers' servers", 15 * time.Minute, loginStorm},
		{"sweep", "a sweep over 100,000 waiting accounts, all servers down", 12 * time.Minute, sweep},
		{"collect", "fetch 10,000 messages of 4 KiB by POP3, compared with Dovecot", 8 * time.Minute, fetchPOP3},
		{"bigbox", "open a mailbox of 100,000 messages by POP3 and IMAP", 8 * time.Minute, largeMailbox},
		{"sort", "sort, thread and search 10,000 messages by IMAP", 5 * time.Minute, sortLocal},
		{"sort-objects", "the same with encryption and object storage", 8 * time.Minute, sortRemote},
		{"collectors", "memory use with 1,000 POP3 or IMAP sessions", 10 * time.Minute, mailboxSessions},
		{"mirror", "accept and deliver 10,000 messages of 4 KiB with and without a mirror, then resend the copies", 8 * time.Minute, mirrorThroughput},
		{"accept3", "three nodes accept 4 KiB, 64 sessions in total, no delivery; rate and CPU time", 5 * time.Minute, accept3},
		{"through3", "three nodes accept 4 KiB over 64 sessions and deliver to smtp-sink", 6 * time.Minute, deliver3},
		{"storm3", "20,000 logins within 12 s at three nodes, each with mail, 1,000 customers' servers", 6 * time.Minute, loginStorm3},
		{"leader3", "the leader of three nodes is killed under load", 5 * time.Minute, leader3},
		{"join3", "a node joins two that hold 200,000 messages of 4 KiB", 8 * time.Minute, join3},
		{"rolling3", "rolling restart of three nodes under load", 5 * time.Minute, rolling3},
		{"roundtrip", "single-message latency and idle CPU use of a three-node cluster", 5 * time.Minute, roundtrip},
		{"move", "an account with 1,000 messages moves between two clusters of three nodes; time for which it is closed", 5 * time.Minute, moveAccount},
		{"store-small", "a node joins one that holds a tenth of -store, under load; memory use", 5 * time.Minute, joinSmallStore},
		{"store-join", "a node joins one that holds -store, under load; writes, disk use, speed and memory use", 12 * time.Minute, withStore(joinStore)},
		{"store-resume", "a joining node is killed halfway; bytes received again", 12 * time.Minute, withStore(resumeJoin)},
		{"store-missed", "a follower with an 80 % full disk has missed 100 MB, and the log is truncated; bytes received", 10 * time.Minute, withStore(catchUpMissed)},
		{"store-backup", "a second backup after 1 % of new mail; size and duration", 10 * time.Minute, withStore(backUpStore)},
		{"store-restore", "restore an account of 100 MB from a backup; bytes read", 10 * time.Minute, withStore(restoreAccount)},
		{"store-accept", "acceptance rate during a backup", 8 * time.Minute, withStore(acceptDuringBackup)},
		{"objects-accept", "three nodes accept 4 KiB with and without an object store", 8 * time.Minute, acceptWithObjects},
		{"objects-requests", "requests to store 100,000 messages of 50 KiB", 15 * time.Minute, countObjectRequests},
		{"objects-drain", "a login drains 10,000 messages, from disk and from a store with 20 ms per request", 10 * time.Minute, drainObjects},
		{"objects-small", "objects-large with a tenth of the mail; memory use", 15 * time.Minute, smallObjectStore},
		{"objects-large", "three nodes with 4 GB disks hold -objects of mail, replace a node, compact and deliver", 60 * time.Minute, largeObjectStore},
		{"sizing", "state per account and per message", 10 * time.Minute, measureSizing},
	}
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) == 3 && args[0] == pushFloorCommand {
		return servePushFloor(args[1], args[2])
	}
	b := &bench{out: os.Stdout}
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	only := flags.String("only", "", "comma-separated scenarios to run, or patterns such as store-* (default: all)")
	list := flags.Bool("list", false, "list the scenarios and exit")
	flags.BoolVar(&b.quick, "quick", false, "run a smoke test with small counts and one round; the figures are not valid")
	flags.IntVar(&b.rounds, "rounds", 0, "measure each server `N` times (default 3, or 1 with -quick)")
	flags.BoolVar(&b.skipPeers, "alone", false, "measure bsmtpd without Postfix and Exim")
	flags.BoolVar(&b.profiling, "profile", false, "write CPU profiles of bsmtpd to the results directory")
	flags.IntVar(&b.customers, "customers", 100_000, "use `N` customers in login, storm, sweep, deep and pages, N/5 in push and storm3, "+
		"N/10 in mx, N/50 in push-tls and push-failed, N/500 in push20, and 2*N messages in join3; storm duration scales with N")
	flags.Func("store", "keep `SIZE` of mail in mailboxes in the store-* scenarios (default 10GB, or 30MB with -quick)", func(text string) error {
		size, err := mail.ParseSize(text)
		if b.storeBytes = int64(size); err == nil && size < 10e6 {
			return errors.New("use at least 10MB")
		}
		return err
	})
	flags.Func("objects", "send `SIZE` of mail in objects-large (default 20GB, or 200MB with -quick)", func(text string) error {
		size, err := mail.ParseSize(text)
		b.objectBytes = int64(size)
		return err
	})
	flags.StringVar(&b.minio, "minio", ".cache/minio/bin/minio", "MinIO binary for the objects-* and sizing scenarios")
	flags.BoolVar(&b.keepDir, "keep", false, "keep the working directory")
	flags.StringVar(&b.binary, "bsmtpd", "", "bsmtpd binary to measure (default: build from source)")
	flags.StringVar(&b.resultsDir, "results", ".cache/bench", "directory for results")
	dir := flags.String("dir", "/var/tmp", "directory on the disk to measure; must be accessible to all users")
	if err := flags.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return nil
		}
		return err
	}
	if b.customers < 1000 || b.customers > 1_000_000 {
		return fmt.Errorf("-customers: %d is out of range; use 1000 to 1000000", b.customers)
	}
	if b.rounds < 0 {
		return fmt.Errorf("-rounds: %d is negative", b.rounds)
	}
	b.rounds = cmp.Or(b.rounds, fullOrQuick(b, 3, 1))
	b.storeBytes = cmp.Or(b.storeBytes, fullOrQuick[int64](b, 10e9, 30e6))
	b.objectBytes = cmp.Or(b.objectBytes, fullOrQuick[int64](b, 20e9, 200e6))
	if flags.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q; see -help", flags.Arg(0))
	}
	selected, err := selectScenarios(*only)
	if err != nil {
		return err
	}
	if *list {
		for _, s := range selected {
			fmt.Fprintf(b.out, "%-17s %s\n", s.name, s.description)
		}
		return nil
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := b.open(ctx, *dir); err != nil {
		return err
	}
	defer b.close()
	b.runScenarios(ctx, selected)
	return errors.Join(ctx.Err(), b.report())
}

// selectScenarios returns the scenarios that match the comma-separated patterns in only, or all of them if it is empty.
func selectScenarios(only string) ([]scenario, error) {
	all := scenarios()
	if only == "" {
		return all, nil
	}
	selected := map[string]bool{}
	for pattern := range strings.SplitSeq(only, ",") {
		found := false
		for _, s := range all {
			if ok, _ := path.Match(pattern, s.name); ok {
				selected[s.name], found = true, true
			}
		}
		if !found {
			return nil, fmt.Errorf("unknown scenario %q; see -list", pattern)
		}
	}
	return slices.DeleteFunc(all, func(s scenario) bool { return !selected[s.name] }), nil
}
