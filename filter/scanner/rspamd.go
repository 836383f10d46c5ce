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
	transport          *http.Transport
	nonRejectThreshold atomic.Uint64 // the bits of a threshold that is not that of rejecting; see mend
}

var _ client = (*rspamd)(nil)

const (
	// maxRspamdIdleConns is how many connections are kept, where Rspamd lets us: 3.4 closes each.
	maxRspamdIdleConns = 4
	rspamdIdleTimeout  = 30 * time.Second

	// maxRspamdRcpts is how many recipients Rspamd is told. It closes the connection at a header
	// of more than 80 KB, and to its rules all numbers from 50 on are the same.
	maxRspamdRcpts = 100

	maxRspamdReply    = 4 << 20
	rspamdPingTimeout = 5 * time.Second // to say that it is there

	// minRspamdSizeLimit is a size that no limit of Rspamd is below.
	minRspamdSizeLimit = 1 << 20
)

// rspamdSettings hold for each message. The highest threshold that a score reaches is Rspamd's
// action, so that of greylisting would hide a lower one to tag. Its own greylisting wakes up as
// soon as it has a Redis; this server has done that already.
const rspamdSettings = `{"actions":{"greylist":null},"symbols_disabled":["GREYLIST_CHECK","GREYLIST_SAVE"]}`

func newRspamd(h host.Net, cfg settings) client {
	return &rspamd{transport: &http.Transport{
		DialContext:            func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx, h, cfg.Address) },
		MaxIdleConnsPerHost:    maxRspamdIdleConns,
		IdleConnTimeout:        rspamdIdleTimeout,
		DisableCompression:     true,
		MaxResponseHeaderBytes: 64 << 10,
	}}
}

func (r *rspamd) close() { r.transport.CloseIdleConnections() }

func (r *rspamd) scan(ctx context.Context, env *Envelope, m Message) (Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	var readers sync.WaitGroup // the transport may go on reading when there is an answer
	defer readers.Wait()
	defer cancel()
	open := func() (io.ReadCloser, error) {
		readers.Add(1)
		return &requestBody{messageReader: m.newReader(), onClose: readers.Done}, nil
	}
	req, err := newRspamdRequest(ctx, http.MethodPost, "/checkv2")
	if err != nil {
		return Result{}, err
	}
	req.Body, _ = open()
	req.GetBody, req.ContentLength = open, m.Size
	setRspamdHeaders(req.Header, env)
	resp, err := r.transport.RoundTrip(req)
	if err != nil {
		return Result{}, r.diagnose(ctx, m, err)
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxRspamdReply))
	switch {
	case err != nil:
		return Result{}, err
	case resp.StatusCode == http.StatusRequestEntityTooLarge:
		return Result{}, scanErrorf(TooLarge, "rspamd returned %s", resp.Status)
	case resp.StatusCode != http.StatusOK:
		return Result{}, fmt.Errorf("rspamd returned %s: %s", resp.Status, sanitize(string(data)))
	}
	res, err := parseRspamdResponse(data, m)
	if err == nil {
		r.fixThreshold(&res)
	}
	return res, err
}

// fixThreshold puts the threshold of a Rspamd right that never rejects: it names that of its next milder
// action, and wanted mail would seem to be spam. That shows where a score is above it.
func (r *rspamd) fixThreshold(res *Result) {
	reported := math.Float64bits(res.Threshold)
	switch {
	case res.Forced || res.Score < res.Threshold:
	case res.Action == Reject:
		r.nonRejectThreshold.CompareAndSwap(reported, 0)
	default:
		r.nonRejectThreshold.Store(reported)
	}
	if r.nonRejectThreshold.Load() == reported {
		res.Threshold = defaultRejectScore
	}
}

// requestBody is a message that an HTTP request sends.
type requestBody struct {
	*messageReader
	once    sync.Once
	onClose func()
}

func (b *requestBody) Close() error {
	b.once.Do(b.onClose)
	return nil
}

// newRspamdRequest is to the one place where the transport connects; the name does not matter.
func newRspamdRequest(ctx context.Context, method, path string) (*http.Request, error) {
	return http.NewRequestWithContext(ctx, method, "http://rspamd"+path, nil)
}

// setRspamdHeaders tells who sends the message. User says that the client has logged in, and switches checks
// off that are about strangers: so it is there for customers' own mail alone.
func setRspamdHeaders(h http.Header, env *Envelope) {
	set := func(name, value string) {
		if value = sanitize(value); value != "" {
			h[name] = append(h[name], value)
		}
	}
	if env.Client.Addr().IsValid() {
		set("IP", env.Client.Addr().Unmap().WithZone("").String())
	}
	set("Hostname", env.ClientName)
	set("Helo", env.Helo)
	set("From", "<"+env.From.Wire()+">") // <> for none
	for _, to := range env.To[:min(len(env.To), maxRspamdRcpts)] {
		set("Rcpt", "<"+to.Wire()+">")
	}
	set("User", env.User)
	set("Queue-ID", env.ID)
	set("MTA-Name", env.Hostname)
	set("TLS-Version", env.TLS)
	set("TLS-Cipher", env.Cipher)
	set("Settings", rspamdSettings)
}

// diagnose finds out why there was no answer. Rspamd closes the connection without a word at a
// message that is too large for it (max_message in its options), as it does when it ends.
func (r *rspamd) diagnose(ctx context.Context, m Message, cause error) error {
	if failureOf(cause) != ProtocolError || ctx.Err() != nil || m.Size <= minRspamdSizeLimit {
		return cause
	}
	ctx, cancel := context.WithTimeout(ctx, rspamdPingTimeout)
	defer cancel()
	req, err := newRspamdRequest(ctx, http.MethodGet, "/ping")
	if err != nil {
		return cause
	}
	resp, err := r.transport.RoundTrip(req)
	if err != nil {
		return cause
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return cause
	}
	return scanErrorf(TooLarge, "rspamd is running but closed the connection on a message of %s: %w", mail.Size(m.Size), cause)
}
