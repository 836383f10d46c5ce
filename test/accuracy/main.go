// Accuracy compares bsmtpd alone, Rspamd alone and bsmtpd with Rspamd on archives of labeled mail:
//
//	go run ./test/accuracy [-bsmtpd BINARY] [-v] ARCHIVE.tar.gz...
//
// Each file in an archive is a message. Its top folder is its label: ham* and hard* hold wanted mail, and spam* holds
// spam. Other files are ignored.
//
// bsmtpd has its default settings, and is asked through the dry run of "bsmtpd filter test". Rspamd is the installed
// one, untrained and with its standard thresholds. Every DNS query fails, and the client is local, so only the content
// counts.
//
// With -replay, it measures shared votes instead:
//
//	go run ./test/accuracy -replay SPAM_DIR [-seed N] ARCHIVE.tar.gz...
//
// It sends the .eml files in SPAM_DIR and the wanted mail of the archives to simulated customers, who report it. See
// replay.go.
//
// With -outbound, it measures how much of a customer's outbound mail is held as spam:
//
//	go run ./test/accuracy -outbound [-seed N] ARCHIVE.tar.gz...
//
// Simulated senders submit the messages' subjects and content to new recipients. See outbound.go.
package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"text/tabwriter"

	"golang.org/x/sync/errgroup"

	"bsmtpd/test/harness"
)

// message is one labeled message.
type message struct {
	name string
	spam bool
	data []byte
}

// spamFilter is one of the compared configurations. check returns accept, tag, quarantine or reject.
type spamFilter struct {
	name  string
	check func(ctx context.Context, msg []byte) (verdict string, err error)
}

// parallelChecks is the number of messages that are checked at a time.
const parallelChecks = 4

var (
	binaryFlag = flag.String("bsmtpd", "", "bsmtpd binary to measure (default: build from source)")
	verbose    = flag.Bool("v", false, "list each misjudged message")
	replayDir  = flag.String("replay", "", "measure shared votes with the spam in `DIR`")
	outbound   = flag.Bool("outbound", false, "measure the hold on outbound spam")
	seed       = flag.Uint64("seed", 1, "seed for the random choices of -replay and -outbound")
)

func main() {
	flag.Parse()
	if err := run(flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "accuracy:", err)
		os.Exit(1)
	}
}

func run(files []string) error {
	if len(files) == 0 {
		return errors.New("specify at least one tar.gz archive with the folders ham and spam")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	binary := *binaryFlag
	if binary == "" {
		dir, err := os.MkdirTemp("", "accuracy-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		if binary, err = harness.Build("", dir+"/bsmtpd"); err != nil {
			return err
		}
	}
	if *outbound {
		return measureOutbound(ctx, binary, files, *seed)
	}
	if *replayDir == "" {
		return compareFilters(ctx, binary, files)
	}
	messages, err := readReplayMail(*replayDir, files)
	if err != nil {
		return err
	}
	return runReplays(ctx, binary, messages, *seed)
}

// compareFilters prints a table for each archive.
func compareFilters(ctx context.Context, binary string, files []string) (err error) {
	archives := make([][]message, len(files))
	for i, file := range files {
		if archives[i], err = readArchive(file); err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
	}
	var s servers
	defer s.stop()
	filters, err := s.start(ctx, binary)
	if err != nil {
		return err
	}
	for i, messages := range archives {
		verdicts := make([][]string, len(filters))
		for j, f := range filters {
			if verdicts[j], err = checkAll(ctx, f, messages); err != nil {
				return err
			}
		}
		fmt.Printf("\n%s\n", files[i])
		report(os.Stdout, filters, messages, verdicts, *verbose)
	}
	return nil
}

// readArchive returns the labeled messages of a tar.gz file.
func readArchive(file string) (messages []message, err error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		return nil, err
	}
	for archive := tar.NewReader(z); ; {
		h, err := archive.Next()
		switch {
		case err == io.EOF && len(messages) == 0:
			return nil, errors.New("no messages in top folders named ham*, hard* or spam*")
		case err == io.EOF:
			return messages, nil
		case err != nil:
			return nil, err
		}
		name := strings.TrimPrefix(h.Name, "./")
		spam, wanted := strings.HasPrefix(name, "spam"), strings.HasPrefix(name, "ham") || strings.HasPrefix(name, "hard")
		if h.Typeflag != tar.TypeReg || !strings.Contains(name, "/") || !spam && !wanted {
			continue
		}
		data, err := io.ReadAll(archive)
		if err != nil {
			return nil, err
		}
		messages = append(messages, newMessage(name, spam, data))
	}
}

// newMessage returns a message with CRLF line endings and without an mbox From line.
func newMessage(name string, spam bool, data []byte) message {
	if bytes.HasPrefix(data, []byte("From ")) {
		_, data, _ = bytes.Cut(data, []byte("\n"))
	}
	data = bytes.ReplaceAll(data, []byte("\r\n"), []byte("\n"))
	return message{name, spam, bytes.ReplaceAll(data, []byte("\n"), []byte("\r\n"))}
}

// checkAll returns a filter's verdict on each message.
func checkAll(ctx context.Context, f spamFilter, messages []message) ([]string, error) {
	verdicts := make([]string, len(messages))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelChecks)
	for i, m := range messages {
		group.Go(func() (err error) {
			if verdicts[i], err = f.check(ctx, m.data); err != nil {
				return fmt.Errorf("%s: %s: %w", f.name, m.name, err)
			}
			return nil
		})
	}
	return verdicts, group.Wait()
}

// report prints a row of counts for each filter. verdicts is indexed by filter and message.
func report(out io.Writer, filters []spamFilter, messages []message, verdicts [][]string, verbose bool) {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	defer table.Flush()
	fmt.Fprintln(table, "FILTER\tWANTED\tTAGGED\tQUARANTINED\tREJECTED\tSPAM\tCAUGHT")
	for i, f := range filters {
		var wanted, spam, caught int
		flagged := map[string]int{}
		for j, m := range messages {
			verdict := verdicts[i][j]
			if m.spam {
				spam++
			} else {
				wanted++
				flagged[verdict]++
			}
			if m.spam && verdict != "accept" {
				caught++
			}
			if verbose && m.spam == (verdict == "accept") {
				fmt.Fprintf(out, "%s: %s: %s\n", f.name, verdict, m.name)
			}
		}
		fmt.Fprintf(table, "%s\t%d\t%d\t%d\t%d\t%d\t%d\n", f.name, wanted, flagged["tag"], flagged["quarantine"], flagged["reject"], spam, caught)
	}
}
