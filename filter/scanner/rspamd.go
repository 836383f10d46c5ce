package scanner

import (
	"context"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// rspamd asks Rspamd's normal worker by HTTP (rspamd.com/doc/architecture/protocol.html).
type rspamd struct {
	web    *http.Transport
	milder atomic.Uint64 // the bits of a threshold that is not that of rejecting; see mend
}

var _ asker = (*rspamd)(nil)

const (
	// rspamdIdle is how many connections are kept, where Rspamd lets us: 3.4 closes each.
	rspamdIdle     = 4
	rspamdIdleTime = 30 * time.Second

	// maxRspamdTo is how many recipients Rspamd is told. It closes the connection at a header
	// of more than 80 KB, and to its rules all numbers from 50 on are the same.
	maxRspamdTo = 100

	maxRspamdReply = 4 << 20
	rspamdPing     = 5 * time.Second // to say that it is there

	// sureToFit is a size that no limit of Rspamd is below.
	sureToFit = 1 << 20
)

// rspamdSettings hold for each message. The highest threshold that a score reaches is Rspamd's
// action, so that of greylisting would hide a lower one to tag. Its own greylisting wakes up as
// soon as it has a Redis; this server has done that already.
const rspamdSettings = `{"actions":{"greylist":null},"symbols_disabled":["GREYLIST_CHECK","GREYLIST_SAVE"]}`

func newRspamd(h host.Net, r rules) asker {
	return &rspamd{web: &http.Transport{
		DialContext:            func(ctx context.Context, _, _ string) (net.Conn, error) { return connect(ctx, h, r.Address) },
		MaxIdleConnsPerHost:    rspamdIdle,
		IdleConnTimeout:        rspamdIdleTime,
		DisableCompression:     true,
		MaxResponseHeaderBytes: 64 << 10,
	}}
}

func (r *rspamd) close() { r.web.CloseIdleConnections() }

func (r *rspamd) ask(ctx context.Context, v *Visit, m Message) (Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	var readers sync.WaitGroup // the transport may go on reading when there is an answer
	defer readers.Wait()
	defer cancel()
	open := func() (io.ReadCloser, error) {
		readers.Add(1)
		return &body{source: m.read(), closed: readers.Done}, nil
	}
	req, err := request(ctx, http.MethodPost, "/checkv2")
	if err != nil {
		return Result{}, err
	}
	req.Body, _ = open()
	req.GetBody, req.ContentLength = open, m.Size
	describe(req.Header, v)
	answer, err := r.web.RoundTrip(req)
	if err != nil {
		return Result{}, r.explain(ctx, m, err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(io.LimitReader(answer.Body, maxRspamdReply))
	switch {
	case err != nil:
		return Result{}, err
	case answer.StatusCode == http.StatusRequestEntityTooLarge:
		return Result{}, fail(TooLarge, "rspamd returned %s", answer.Status)
	case answer.StatusCode != http.StatusOK:
		return Result{}, fmt.Errorf("rspamd returned %s: %s", answer.Status, clean(string(text)))
	}
	found, err := readRspamd(text, m)
	if err == nil {
		r.mend(&found)
	}
	return found, err
}

// mend puts the threshold of a Rspamd right that never rejects: it names that of its next milder
// action, and wanted mail would seem to be spam. That shows where a score is above it.
func (r *rspamd) mend(found *Result) {
	named := math.Float64bits(found.Threshold)
	switch {
	case found.Forced || found.Score < found.Threshold:
	case found.Action == Reject:
		r.milder.CompareAndSwap(named, 0)
	default:
		r.milder.Store(named)
	}
	if r.milder.Load() == named {
		found.Threshold = usualRequired
	}
}

// body is a message that an HTTP request sends.
type body struct {
	*source
	once   sync.Once
	closed func()
}

func (b *body) Close() error {
	b.once.Do(b.closed)
	return nil
}

// request is to the one place where the transport connects; the name does not matter.
func request(ctx context.Context, method, path string) (*http.Request, error) {
	return http.NewRequestWithContext(ctx, method, "http://rspamd"+path, nil)
}

// describe tells who sends the message. User says that the client has logged in, and switches checks
// off that are about strangers: so it is there for customers' own mail alone.
func describe(h http.Header, v *Visit) {
	set := func(name, value string) {
		if value = clean(value); value != "" {
			h[name] = append(h[name], value)
		}
	}
	if v.Client.Addr().IsValid() {
		set("IP", v.Client.Addr().Unmap().WithZone("").String())
	}
	set("Hostname", v.Name)
	set("Helo", v.Helo)
	set("From", "<"+v.From.Wire()+">") // <> for none
	for _, to := range v.To[:min(len(v.To), maxRspamdTo)] {
		set("Rcpt", "<"+to.Wire()+">")
	}
	set("User", v.User)
	set("Queue-ID", v.ID)
	set("MTA-Name", v.Host)
	set("TLS-Version", v.TLS)
	set("TLS-Cipher", v.Cipher)
	set("Settings", rspamdSettings)
}

// explain finds out why there was no answer. Rspamd closes the connection without a word at a
// message that is too large for it (max_message in its options), as it does when it ends.
func (r *rspamd) explain(ctx context.Context, m Message, cause error) error {
	if missedBy(cause) != Broken || ctx.Err() != nil || m.Size <= sureToFit {
		return cause
	}
	ctx, cancel := context.WithTimeout(ctx, rspamdPing)
	defer cancel()
	req, err := request(ctx, http.MethodGet, "/ping")
	if err != nil {
		return cause
	}
	answer, err := r.web.RoundTrip(req)
	if err != nil {
		return cause
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return cause
	}
	return fail(TooLarge, "rspamd is running but closed the connection on a message of %s: %w", mail.Size(m.Size), cause)
}
