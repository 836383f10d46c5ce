package scanner

import (
	"context"
	"errors"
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

// rspamd is an HTTP client for Rspamd's normal worker (rspamd.com/doc/architecture/protocol.html).
type rspamd struct {
	transport       *http.Transport
	rejectThreshold atomic.Uint64 // float64 bits of the last low threshold at which Rspamd rejected; see fixThreshold
}

var _ client = (*rspamd)(nil)

const (
	// maxRspamdIdleConns is the number of connections kept for reuse, if Rspamd allows it. Version 3.4 closes every
	// connection.
	maxRspamdIdleConns = 4
	rspamdIdleTimeout  = 30 * time.Second

	// maxRspamdRcpts is the maximum number of recipients sent to Rspamd. It closes the connection if the request
	// header exceeds 80 KB, and its rules treat all counts from 50 upward alike.
	maxRspamdRcpts = 100

	maxRspamdReply    = 4 << 20
	rspamdPingTimeout = 5 * time.Second // timeout for the /ping request

	// minRspamdSizeLimit is the lowest size limit that Rspamd is assumed to have.
	minRspamdSizeLimit = 1 << 20
)

// noGreylisting is a Settings header that disables Rspamd's greylisting, which starts as soon as Redis is
// configured.
const noGreylisting = `{"actions":{"greylist":null},"symbols_disabled":["GREYLIST_CHECK","GREYLIST_SAVE"]}`

// scanMode selects how a request avoids Rspamd's greylisting. A scan that greylisting preempts is repeated in the next
// mode.
type scanMode int

const (
	// normalScan does not avoid it.
	normalScan scanMode = iota

	// manualScan poses as rspamc, whose requests Rspamd neither greylists nor counts in rate limits and reputations.
	manualScan

	// overridingScan also sends noGreylisting, for a greylist.conf with check_local. It is the last resort, because
	// the header displaces the operator's rules in settings.conf that have the default priority.
	overridingScan
)

// placeholderRcpt is a recipient that no rule names. Without any recipient, Rspamd would use the To header.
const placeholderRcpt mail.Address = "placeholder@recipient.invalid"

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
	res, err := r.checkWithoutGreylisting(ctx, env, m, normalScan)
	if err != nil || !res.isAllowlisted() || len(env.To) < 2 {
		return res, err
	}
	// Rspamd exempts the whole message if a rule matches any recipient, so a spammer could add postmaster to every
	// envelope. The allowlisting stands only if it does not depend on the recipients. Otherwise the classifier decides.
	anonymous := *env
	anonymous.To = []mail.Address{placeholderRcpt}
	again, err := r.checkWithoutGreylisting(ctx, &anonymous, m, manualScan)
	if !again.isAllowlisted() {
		res.Forced, res.Score, res.Overlap = false, 0, Overlap{}
	}
	return res, err
}

// checkWithoutGreylisting scans in the given mode, and in the following ones while greylisting preempts the scan.
func (r *rspamd) checkWithoutGreylisting(ctx context.Context, env *Envelope, m Message, mode scanMode) (Result, error) {
	for ; ; mode++ {
		if res, err := r.check(ctx, env, m, mode); !errors.Is(err, errGreylisted) || mode == overridingScan {
			return res, err
		}
	}
}

// check sends one scan request.
func (r *rspamd) check(ctx context.Context, env *Envelope, m Message, mode scanMode) (Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	var readers sync.WaitGroup // the transport may still read the body after the response has arrived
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
	if mode >= manualScan {
		req.Header.Set("User-Agent", "rspamc")
	}
	if mode == overridingScan {
		req.Header.Set("Settings", noGreylisting)
	}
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

// fixThreshold corrects the threshold of an Rspamd that is configured never to reject. It then reports the
// threshold of its next milder action, which would make legitimate mail appear to be spam. A threshold below the
// default is therefore used only after Rspamd has rejected a message at it.
func (r *rspamd) fixThreshold(res *Result) {
	if res.Threshold >= defaultRejectScore {
		return
	}
	reported := math.Float64bits(res.Threshold)
	switch {
	case res.Forced || res.Score < res.Threshold:
	case res.Action == Reject:
		r.rejectThreshold.Store(reported)
		return
	default:
		r.rejectThreshold.CompareAndSwap(reported, 0)
	}
	if r.rejectThreshold.Load() != reported {
		res.Threshold = defaultRejectScore
	}
}

// requestBody is a message used as an HTTP request body. Closing it calls onClose once.
type requestBody struct {
	*messageReader
	once    sync.Once
	onClose func()
}

func (b *requestBody) Close() error {
	b.once.Do(b.onClose)
	return nil
}

// newRspamdRequest returns a request for path. The hostname is a placeholder, because the transport always dials
// the configured address.
func newRspamdRequest(ctx context.Context, method, path string) (*http.Request, error) {
	return http.NewRequestWithContext(ctx, method, "http://rspamd"+path, nil)
}

// setRspamdHeaders passes the envelope in request headers. The User header marks the client as authenticated and
// disables the checks for external senders, so it is set only for mail that customers submit.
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
	set("From", "<"+env.From.Wire()+">") // <> for the null sender
	for _, to := range env.To[:min(len(env.To), maxRspamdRcpts)] {
		set("Rcpt", "<"+to.Wire()+">")
	}
	set("User", env.User)
	set("Queue-ID", env.ID)
	set("MTA-Name", env.Hostname)
	set("TLS-Version", env.TLS)
	set("TLS-Cipher", env.Cipher)
}

// diagnose classifies a request that got no response. Rspamd silently closes the connection both when it shuts down
// and when a message exceeds its max_message option. If it still responds to a ping, a large message is reported as
// TooLarge.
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
