package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
)

// scenario measures some figures.
type scenario struct {
	name  string
	about string
	limit time.Duration // it is broken off after this
	run   func(ctx context.Context, b *bench) error
}

// scenarios in the order in which they run.
func scenarios() []scenario {
	return []scenario{
		{"accept4k", "accept 4 KiB, 64 sessions, connections reused, nothing delivered; CPU of that", 5 * time.Minute, accept4k},
		{"accept4k-filtered", "the same with the spam filter enabled, using 3,000 different messages", 5 * time.Minute, accept4kFiltered},
		{"engines", "the same when Rspamd and clamd look at the mail, too: what bsmtpd adds", 8 * time.Minute, acceptWithEngines},
		{"files", "what it takes to look for programs and macros in the files of a message", 5 * time.Minute, filesInMail},
		{"accept64k", "accept 64 KiB, 16 sessions", 5 * time.Minute, accept64k},
		{"accept1m", "accept 1 MiB, 16 sessions", 5 * time.Minute, accept1m},
		{"disk", "accept 1 MiB, beside the disk alone with as many fsyncs", 5 * time.Minute, atTheDisk},
		{"encrypted", "accept 4 KiB in clear and with encryption at rest, by turns", 5 * time.Minute, encrypted},
		{"memory", "memory while 256 sessions bring 4 KiB messages", 5 * time.Minute, memory256},
		{"through", "accept 4 KiB over 64 sessions and deliver to smtp-sink", 6 * time.Minute, through},
		{"relay1", "a customer sends 4 KiB over 64 sessions to one destination in the world", 6 * time.Minute, relayTo(1)},
		{"relay10", "the same to 10 destinations", 6 * time.Minute, relayTo(10)},
		{"relay100", "the same to 100 destinations", 6 * time.Minute, relayTo(100)},
		{"halfdead", "10 messages for each of 5,000 destinations, alone and beside as many that never answer", 15 * time.Minute, halfDead},
		{"drain", "20,000 messages of 4 KiB queued for one customer, whose server comes up", 8 * time.Minute, drain},
		{"line", "a drain over a line of 1 Mbit/s with a round trip of 200 ms", 8 * time.Minute, drainOverLine},
		{"deep", "1,000,000 messages of 4 KiB queued for 100,000 accounts (Postfix: 100,000 for one destination)", 15 * time.Minute, deep},
		{"pages", "portal pages with 100,000 accounts and 1,000,000 messages", 12 * time.Minute, pages},
		{"login", "login to first byte at the customer's server, 100,000 accounts with mail, idle node", 6 * time.Minute, login},
		{"storm", "100,000 logins within 60 s, each with mail, 1,000 customers' servers", 8 * time.Minute, storm},
		{"sweep", "a sweep over 100,000 waiting accounts, all servers down", 12 * time.Minute, sweep},
		{"collect", "10,000 messages of 4 KiB are collected by POP3, beside Dovecot", 8 * time.Minute, collect},
		{"bigbox", "a mailbox of 100,000 messages is opened by POP3 and IMAP", 8 * time.Minute, bigBox},
		{"collectors", "memory while 1,000 customers are logged in by POP3, and by IMAP", 10 * time.Minute, collectors},
		{"mirror", "accept and deliver 10,000 messages of 4 KiB without a mirror and with one, and send them again", 8 * time.Minute, mirror},
		{"accept3", "three nodes accept 4 KiB, 64 sessions over all of them, nothing delivered; CPU of that", 5 * time.Minute, accept3},
		{"through3", "three nodes accept 4 KiB over 64 sessions and deliver to smtp-sink", 6 * time.Minute, through3},
		{"storm3", "20,000 logins within 12 s at three nodes, each with mail, 1,000 customers' servers", 6 * time.Minute, storm3},
		{"leader3", "the leader of three nodes is killed under load", 5 * time.Minute, leader3},
		{"join3", "a node joins two that hold 200,000 messages of 4 KiB", 8 * time.Minute, join3},
		{"rolling3", "three nodes are restarted under load, one after the other", 5 * time.Minute, rolling3},
		{"roundtrip", "one message at a time at an idle cluster of three, and what the cluster uses when idle", 5 * time.Minute, roundtrip},
	}
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	b := &bench{out: os.Stdout}
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	only := flags.String("only", "", "scenarios to run, with commas between them (default: all)")
	list := flags.Bool("list", false, "list the scenarios and end")
	flags.BoolVar(&b.quick, "quick", false, "small counts and one round: shows that everything works, measures nothing")
	flags.BoolVar(&b.alone, "alone", false, "measure bsmtpd without Postfix")
	flags.BoolVar(&b.profiling, "profile", false, "write CPU profiles of bsmtpd beside the results")
	flags.IntVar(&b.crowd, "customers", 100_000, "customers in login, storm and sweep, five times those of storm3, and half the messages of join3; a storm lasts as much shorter")
	flags.BoolVar(&b.keep, "keep", false, "keep the working directory")
	flags.StringVar(&b.binary, "bsmtpd", "", "program to measure (default: built from the sources)")
	flags.StringVar(&b.results, "results", ".cache/bench", "directory for results")
	dir := flags.String("dir", "/var/tmp", "directory on the disk that is to be measured; all users must be able to enter it")
	if err := flags.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return nil
		}
		return err
	}
	if b.crowd < 1000 || b.crowd > 1_000_000 {
		return fmt.Errorf("-customers: %d is not allowed; use 1000 to 1000000", b.crowd)
	}
	if flags.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q; see -help", flags.Arg(0))
	}
	chosen, err := choose(*only)
	if err != nil {
		return err
	}
	if *list {
		for _, s := range chosen {
			fmt.Fprintf(b.out, "%-10s %s\n", s.name, s.about)
		}
		return nil
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := b.open(ctx, *dir); err != nil {
		return err
	}
	defer b.close()
	b.all(ctx, chosen)
	return errors.Join(ctx.Err(), b.report())
}

// choose gives the scenarios that are named; all, if none is.
func choose(only string) ([]scenario, error) {
	all := scenarios()
	if only == "" {
		return all, nil
	}
	names := strings.Split(only, ",")
	var out []scenario
	for _, s := range all {
		if i := slices.Index(names, s.name); i >= 0 {
			out = append(out, s)
			names = slices.Delete(names, i, i+1)
		}
	}
	if len(names) > 0 {
		return nil, fmt.Errorf("no scenario %q; \"bench -list\" names them", names[0])
	}
	return out, nil
}
