package main

import (
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// waitRspamd measures the wait when the customer's server is Postfix with its default limits and Rspamd as a milter.
func waitRspamd(ctx context.Context, b *bench) error {
	if os.Geteuid() != 0 {
		return skipError("requires root")
	}
	if err := requireFiles(postfixCommand, postfixMaster, rspamdProgram, rspamdConfig); err != nil {
		return err
	}
	dns, err := newNameServer(nil)
	if err != nil {
		return err
	}
	defer dns.close()
	shape := backlogShape{messages: backlogLength(b), medianSize: usualMessageSize}
	mail, err := newBacklog(shape, func(rng *rand.Rand, i int, from, to string, size int) (testMessage, error) {
		return variedMessage(rng, dns.dkimKey, i, from, to, size)
	})
	if err != nil {
		return err
	}
	p := &postfixWithRspamd{postfix: newPostfix(b), nameServer: dns.addr()}
	p.processLimit = 100
	p.clientLimit = 50
	p.extraSettings = "smtpd_client_event_limit_exceptions =\n" // the default exempts mynetworks, and thus the sender
	return b.withServer(ctx, p, serverConfig{hold: true}, func() error {
		site := &postfixSite{postfix: p.postfix, seen: map[string]bool{}}
		direct, err := site.fastestDirectWaits(ctx, mail, fullOrQuick(b, 5, 1))
		if err != nil {
			return err
		}
		l := link{rate: 50e6 / 8, delay: 10 * time.Millisecond}
		limits := []waitLimit{{"limit of the link", mail.idealWaits(l, 0, 1)}, {"measured without link and queue", direct}}
		if err := (waitScenario{mail: mail, link: l, site: site, limits: limits}).run(ctx, b); err != nil {
			return err
		}
		return p.checkScanned(ctx)
	})
}

// postfixSite is a customerSite that is a running Postfix which holds all mail.
type postfixSite struct {
	postfix   *postfix
	seen      map[string]bool // queue files of earlier drains, by path
	logOffset int             // size of the log at the start of the drain
}

// fastestDirectWaits sends mail straight to the server several times, which also warms it up. It returns the waits
// of the run that ended soonest.
func (s *postfixSite) fastestDirectWaits(ctx context.Context, mail backlog, runs int) (fastest []float64, err error) {
	const connections = 20 // starts as many smtpd processes as the senders can use
	for range runs {
		start := time.Now()
		if err := mail.send(ctx, s.postfix.addr(), connections); err != nil {
			return nil, err
		}
		receipts, err := s.newReceipts()
		if err != nil {
			return nil, err
		}
		waits, err := mail.waits(start, receipts)
		if err != nil {
			return nil, err
		}
		if fastest == nil || slices.Max(waits) < slices.Max(fastest) {
			fastest = waits
		}
	}
	return fastest, nil
}

func (s *postfixSite) open() (string, error) {
	log, err := os.ReadFile(s.postfix.path("mail.log"))
	s.logOffset = len(log)
	return s.postfix.addr(), err
}

func (s *postfixSite) close() ([]receipt, int, error) {
	log, err := os.ReadFile(s.postfix.path("mail.log"))
	if err != nil {
		return nil, 0, err
	}
	receipts, err := s.newReceipts()
	return receipts, peakLoggedConnections(string(log[s.logOffset:])), err
}

// newReceipts returns the messages that were queued since the last call. Their times are those of the queue files,
// which Postfix completes after the milter's reply. The log has only whole seconds.
func (s *postfixSite) newReceipts() (receipts []receipt, err error) {
	err = filepath.WalkDir(s.postfix.path("queue/hold"), func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() || s.seen[path] {
			return nil
		}
		s.seen[path] = true
		info, errInfo := entry.Info()
		data, errData := os.ReadFile(path)
		if err := errors.Join(errInfo, errData); err != nil {
			return err
		}
		receipts = append(receipts, newReceipt(data, info.ModTime()))
		return nil
	})
	return receipts, err
}

// peakLoggedConnections returns the highest number of simultaneous smtpd sessions that began in a part of a Postfix log.
func peakLoggedConnections(log string) (peak int) {
	open := 0
	for line := range strings.Lines(log) {
		switch {
		case strings.Contains(line, "]: connect from "):
			open++
			peak = max(peak, open)
		case strings.Contains(line, "]: disconnect from "):
			open = max(0, open-1)
		}
	}
	return peak
}
