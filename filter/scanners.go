package filter

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/filter/scanner"
	"bsmtpd/mail"
)

// runScanners runs all external scanners concurrently and adds their findings.
func (sc *messageScan) runScanners(ctx context.Context) {
	scanners := sc.filter.scanners.Scanners()
	if len(scanners) == 0 {
		return
	}
	env := &scanner.Envelope{ID: strconv.FormatInt(int64(sc.filter.deps.Now()), 36), Hostname: sc.filter.deps.Hostname, Client: sc.client.Addr, Helo: sc.client.Helo,
		TLS: sc.client.TLS, Cipher: sc.client.Cipher, From: sc.client.From, ClientName: sc.reverseName(ctx), User: string(sc.owner), Outbound: sc.outbound}
	for i := range sc.rcpts {
		if sc.rcpts[i].rules != nil { // unfiltered recipients are not disclosed to scanners
			env.To = append(env.To, sc.rcpts[i].addr)
		}
	}
	m, err := sc.originalMessage()
	if err != nil {
		sc.err = err
		return
	}
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline.Add(-postScanReserve))
		defer cancel()
	}
	results := make([]scanner.Result, len(scanners))
	var wg sync.WaitGroup
	for i, s := range scanners {
		wg.Go(func() {
			results[i] = sc.filter.runScanner(ctx, s, env, m)
			sc.filter.health.recordScan(&results[i])
		})
	}
	wg.Wait()
	for i := range results {
		sc.addScanResult(&results[i])
	}
}

// postScanReserve is the part of a message's time limit that is reserved for the stages after the scanners.
const postScanReserve = 5 * time.Second

// runScanner runs one scanner. A panic is converted to a scanner failure, so the message counts as unscanned.
func (f *Filter) runScanner(ctx context.Context, s *scanner.Scanner, env *scanner.Envelope, m scanner.Message) (r scanner.Result) {
	defer func() {
		if p := recover(); p != nil {
			f.logPanic(s.Name(), p)
			r = scanner.Result{Scanner: s.Name(), Failure: scanner.ProtocolError, FailureText: "internal error while processing the scanner's response"}
			if s.IsRequired() {
				r.Action = scanner.Defer
			}
		}
	}()
	return s.Scan(ctx, env, m)
}

// originalMessage returns the message without the headers that this server prepended, so that a scanner sees
// identical content when the sender retries.
func (sc *messageScan) originalMessage() (scanner.Message, error) {
	addedBytes, err := headerPrefixLen(sc.msg.Open(), sc.msg.OwnHeaders)
	if err != nil {
		return scanner.Message{}, fmt.Errorf("read the message: %w", err)
	}
	return scanner.Message{Size: sc.msg.Size - addedBytes, Open: func() io.Reader {
		r := sc.msg.Open()
		if _, err := io.CopyN(io.Discard, r, addedBytes); err != nil {
			return errReader{err}
		}
		return r
	}}, nil
}

type errReader struct{ err error }

func (r errReader) Read([]byte) (int, error) { return 0, r.err }

// headerPrefixLen returns the length in bytes of the first n header fields.
func headerPrefixLen(r io.Reader, n int) (int64, error) {
	buf := make([]byte, 4<<10) // the locally added headers are much shorter
	got, err := io.ReadFull(r, buf)
	if err != nil && err != io.ErrUnexpectedEOF && err != io.EOF {
		return 0, err
	}
	text, offset := string(buf[:got]), 0
	for range n {
		for {
			i := strings.IndexByte(text[offset:], '\n')
			if i < 0 {
				return 0, fmt.Errorf("locally added headers exceed %d bytes", len(buf))
			}
			offset += i + 1
			if offset >= len(text) || text[offset] != ' ' && text[offset] != '\t' {
				break
			}
		}
	}
	return int64(offset), nil
}

// addScanResult converts a scanner's result to findings.
func (sc *messageScan) addScanResult(r *scanner.Result) {
	switch {
	case r.Failure != "" && r.Action == scanner.Defer:
		sc.addFinding(policy.Finding{Stage: r.Scanner, Class: policy.Forced, Action: policy.Defer, Cause: policy.CauseTempFailure,
			Note: "scanner unavailable: " + r.Scanner + ": " + r.FailureText})
		return
	case r.Failure != "" && r.Action == scanner.Quarantine:
		sc.addFinding(policy.Finding{Stage: r.Scanner, Class: policy.Forced, Action: policy.Quarantine, Hides: policy.HiddenVirus,
			Cause: policy.CauseUnscanned, Note: "not scanned by " + r.Scanner + ": " + r.FailureText})
		return
	case r.Failure != "":
		sc.addFinding(policy.Finding{Stage: r.Scanner, Class: policy.Unscanned, Note: "not scanned by " + r.Scanner + ": " + r.FailureText})
		return
	case r.Virus != "":
		sc.addFinding(policy.Finding{Stage: r.Scanner, Class: policy.Virus, Virus: r.Virus, Note: "virus " + r.Virus,
			Reply: mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: "the message contains a virus: " + r.Virus}})
	case r.Scored && !r.Forced:
		sc.addScannerScore(r)
	case r.Scored && r.Action == scanner.None:
		sc.addFinding(policy.Finding{Stage: r.Scanner, Score: scannerAllowScore, Note: strings.TrimSuffix(r.Scanner+" allowlist: "+formatReasons(r), ": ")})
	case r.Action != scanner.None:
		verdict := map[scanner.Action]policy.Verdict{scanner.Tag: policy.Tag, scanner.Quarantine: policy.Quarantine, scanner.Defer: policy.Defer, scanner.Reject: policy.Reject}[r.Action]
		sc.addFinding(policy.Finding{Stage: r.Scanner, Class: policy.Forced, Action: verdict, Reply: r.Reply,
			Cause: policy.CauseScanner, Note: strings.TrimSuffix(r.Scanner+": "+formatReasons(r), ": ")})
	}
	if r.Heuristic != "" {
		sc.addFinding(policy.Finding{Stage: r.Scanner, Score: 3, Note: r.Scanner + ": " + r.Heuristic})
	}
	for _, f := range r.Headers {
		sc.scannerHeaders = append(sc.scannerHeaders, f.String())
	}
	for _, rejected := range r.Rejected {
		for i := range sc.rcpts {
			if sc.rcpts[i].addr != rejected.To {
				continue
			}
			f := policy.Finding{Stage: r.Scanner, Class: policy.Forced, Action: policy.Reject, Reply: rejected.Reply,
				Cause: policy.CauseScanner, Note: "rejected by " + r.Scanner + " for this recipient"}
			if rejected.Reply.Temporary() { // a Reject verdict could send the copy to quarantine
				f.Action, f.Note = policy.Defer, "deferred by "+r.Scanner+" for this recipient"
			}
			sc.rcptFindings[i] = append(sc.rcptFindings[i], f)
		}
	}
	if len(r.Ignored) > 0 {
		sc.filter.deps.Log.Debug("ignoring message changes requested by a scanner", "engine", r.Scanner, "changes", r.Ignored)
	}
}

const maxReasons = 3

func formatReasons(r *scanner.Result) string {
	var out []string
	for _, reason := range r.Reasons[:min(len(r.Reasons), maxReasons)] {
		out = append(out, reason.Name)
	}
	return strings.Join(out, ", ")
}
