package main

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"text/tabwriter"

	"golang.org/x/sync/errgroup"
)

// The size of the outbound measurements.
const (
	runsPerRow      = 100 // at most, where each run has its own text
	variedRuns      = 20
	shortRun        = 120 // messages, each to a new recipient
	longRun         = 300
	maxOutboundSize = 200_000 // larger samples are skipped
	maxSpamLeft     = 30      // the target for a spam run
)

// outboundRow is a set of runs. A run is the mail of one sender.
type outboundRow struct {
	name string
	runs [][]message
}

// singleTextRow returns a row in which each run repeats one of the texts.
func singleTextRow(name string, texts []message, length int, rng *rand.Rand) outboundRow {
	row := outboundRow{name: name + ", one text"}
	for _, i := range rng.Perm(len(texts))[:min(len(texts), runsPerRow)] {
		row.runs = append(row.runs, slices.Repeat(texts[i:i+1], length))
	}
	return row
}

// variedRow returns a row in which each message is drawn at random.
func variedRow(name string, texts []message, length int, rng *rand.Rand) outboundRow {
	row := outboundRow{name: name + ", varied"}
	for range variedRuns {
		run := make([]message, length)
		for i := range run {
			run[i] = texts[rng.IntN(len(texts))]
		}
		row.runs = append(row.runs, run)
	}
	return row
}

// outboundRows returns the spam runs, the senders of mixed wanted mail, and the mailings from each folder of wanted mail.
func outboundRows(messages []message, rng *rand.Rand) []outboundRow {
	var spam, wanted []message
	folders := map[string][]message{}
	for _, m := range messages {
		switch {
		case len(m.data) > maxOutboundSize:
		case m.spam:
			spam = append(spam, m)
		default:
			wanted = append(wanted, m)
			folders[path.Dir(m.name)] = append(folders[path.Dir(m.name)], m)
		}
	}
	var rows []outboundRow
	if len(spam) > 0 {
		rows = append(rows, singleTextRow("spam", spam, shortRun, rng), variedRow("spam", spam, shortRun, rng), variedRow("spam", spam, longRun, rng))
	}
	if len(wanted) > 0 {
		rows = append(rows, variedRow("wanted", wanted, longRun, rng))
	}
	for _, folder := range slices.Sorted(maps.Keys(folders)) {
		rows = append(rows, singleTextRow(folder, folders[folder], longRun, rng))
	}
	return rows
}

// measureOutbound prints a table for each archive.
func measureOutbound(ctx context.Context, binary string, files []string, seed uint64) error {
	var s servers
	defer s.stop()
	r, err := s.startRelay(ctx, binary)
	if err != nil {
		return err
	}
	defer r.smarthost.Close()
	for _, file := range files {
		messages, err := readArchive(file)
		if err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
		fmt.Printf("\n%s\n", file)
		table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
		fmt.Fprintf(table, "MAIL\tMESSAGES\tRUNS\tHELD\tAT MOST %d LEFT\tLEFT, MEDIAN\tLEFT, 90TH PERCENTILE\n", maxSpamLeft)
		for _, row := range outboundRows(messages, rand.New(rand.NewPCG(seed, 0))) {
			left, err := r.sendRuns(ctx, row.runs)
			if err != nil {
				return fmt.Errorf("%s: %w", row.name, err)
			}
			length := len(row.runs[0])
			held, _ := slices.BinarySearch(left, length)
			stopped, _ := slices.BinarySearch(left, maxSpamLeft+1)
			fmt.Fprintf(table, "%s\t%d\t%d\t%d\t%d\t%d\t%d\n", row.name, length, len(left), held, stopped, left[(len(left)-1)/2], left[(9*len(left)-1)/10])
		}
		table.Flush()
	}
	return nil
}

// sendRuns returns the number of messages that left in each run, in ascending order.
func (r *relay) sendRuns(ctx context.Context, runs [][]message) ([]int, error) {
	left := make([]int, len(runs))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelChecks)
	for i, run := range runs {
		group.Go(func() (err error) {
			left[i], err = r.sendRun(ctx, run)
			return err
		})
	}
	err := group.Wait()
	slices.Sort(left)
	return left, err
}
