package mover

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"bsmtpd/account/move"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/move/transfer"
	"bsmtpd/mail"
)

// The steps of the protocol. Each is one HTTP request from the source to the destination, and can be repeated. The
// first three need an administrator's token, and the others the move's credential.
const (
	stepCheck     = "check"     // reports what is in the way of a plan
	stepBegin     = "begin"     // reserves the account's names, and registers the credential
	stepReconnect = "reconnect" // registers the credential for an account that the destination already serves
	stepReserve   = "reserve"   // updates the names
	stepMissing   = "missing"   // selects the bodies that the destination lacks
	stepBodies    = "bodies"    // stages a stream of bodies
	stepRecords   = "records"   // stages a batch of records
	stepVerify    = "verify"    // compares the staged data with the manifest
	stepOpen      = "open"      // opens the account, unless the move was canceled
	stepCancel    = "cancel"    // cancels the move, unless the account was opened
	stepOutcome   = "outcome"   // returns the phase
	stepForward   = "forward"   // carries a request of the source's forwarder
	stepMarker    = "marker"    // reads or replaces the source's ownership marker
)

const (
	maxMessageBytes = 16 << 20         // of a request or reply in JSON
	stallTimeout    = 30 * time.Second // for a request that makes no progress
)

// request is the body of all steps except those that carry bodies, records or forwarded mail.
type request struct {
	Cluster string `json:"cluster,omitempty"` // the destination's ID; empty if any cluster may answer

	Plan       *transfer.Plan     `json:"plan,omitempty"`
	Account    *move.Candidate    `json:"account,omitempty"`
	ID         move.ID            `json:"id,omitempty"`
	From       string             `json:"from,omitempty"` // the source's ID
	SecretHash []byte             `json:"secret_hash,omitempty"`
	Final      bool               `json:"final,omitempty"`
	Bodies     []transfer.Body    `json:"bodies,omitempty"`
	Manifest   *transfer.Manifest `json:"manifest,omitempty"`
	Marker     []byte             `json:"marker,omitempty"` // if set, it replaces OldMarker
	OldMarker  []byte             `json:"old_marker,omitempty"`

	Claim  *move.Claim `json:"claim,omitempty"`
	Probes bool        `json:"probes,omitempty"` // the source stays in contact for as long as the move is active

	// MayLackMail withholds the source's assurance that it has all mail of a copy that the destination has verified.
	MayLackMail bool `json:"may_lack_mail,omitempty"`
}

// reply is the response to a request.
type reply struct {
	Cluster string `json:"cluster"`

	Phase    move.Phase        `json:"phase,omitempty"`
	Ready    bool              `json:"ready,omitempty"`
	Sealed   bool              `json:"sealed,omitempty"`   // the destination has verified an export of the closed account
	Protocol int               `json:"protocol,omitempty"` // the destination's version, in the reply to stepReserve
	Findings transfer.Findings `json:"findings,omitzero"`
	Hosts    move.Hosts        `json:"hosts,omitzero"`
	Bodies   []transfer.Body   `json:"bodies,omitempty"`

	HoldsMarker bool   `json:"holds_marker,omitempty"` // the caller is the source of the move
	Marker      []byte `json:"marker,omitempty"`
}

// credential returns the bearer token with which the source's nodes authenticate for one move.
func credential(o *move.Outgoing) string {
	return wire.MoveTokenPrefix + string(o.ID) + ":" + string(o.Secret) + ":" + string(o.Login)
}

func parseCredential(token string) (ref move.Ref, secret move.Secret, ok bool) {
	rest, ok := strings.CutPrefix(token, wire.MoveTokenPrefix)
	parts := strings.SplitN(rest, ":", 3)
	if !ok || len(parts) != 3 {
		return ref, "", false
	}
	return move.Ref{ID: move.ID(parts[0]), Login: mail.Login(parts[2])}, move.Secret(parts[1]), true
}

// parseURL returns the scheme and host of the destination's API. It refuses plain HTTP except on loopback, because
// password hashes, keys and mail are sent.
func parseURL(text string) (string, error) {
	if text = strings.TrimSpace(text); !strings.Contains(text, "://") {
		text = "https://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.User != nil || u.RawQuery != "" || u.Scheme != "http" && u.Scheme != "https" ||
		strings.TrimSuffix(strings.TrimRight(u.Path, "/"), wire.Prefix) != "" { // not quoted, because it may hold a password
		return "", mail.Fail(mail.Invalid, "the destination must be the URL of its API, such as https://mx2.example.net:8025")
	}
	if ip, _ := netip.ParseAddr(u.Hostname()); u.Scheme == "http" && !ip.IsLoopback() && u.Hostname() != "localhost" {
		return "", mail.Failf(mail.Invalid, "passwords, keys and mail would be sent to %[1]s unencrypted; use https://%[1]s", u.Host)
	}
	return u.Scheme + "://" + u.Host, nil
}

// peer is a connection to the destination.
type peer struct {
	client  *client.Client
	cluster string // see request.Cluster
}

func (s *Service) connect(to move.Peer, ca, token string) (*peer, error) {
	var security client.Security
	if ca != "" {
		security.CA = []byte(ca)
	}
	c, err := client.SecureURL(s.deps.Host.Net, to.URL, token, security)
	return &peer{client: c, cluster: to.Cluster}, err
}

func (p *peer) close() { p.client.Close() }

// call performs a step with a JSON request.
func (p *peer) call(ctx context.Context, step string, r request) (out reply, err error) {
	r.Cluster = p.cluster
	body, err := json.Marshal(r)
	if err != nil {
		return out, err
	}
	return p.send(ctx, step, bytes.NewReader(body))
}

// send performs a step whose reply is JSON.
func (p *peer) send(ctx context.Context, step string, body io.Reader) (out reply, err error) {
	text, err := p.exchange(ctx, step, body)
	if err == nil && (json.Unmarshal(text, &out) != nil || out.Cluster == "") {
		err = &move.PeerError{Cause: move.CauseNoReply, Err: mail.Fail(mail.Invalid, "the reply is not from bsmtpd's API; check the URL")}
	}
	return out, err
}

var errStalled = mail.Fail(mail.Unavailable, "no answer within "+stallTimeout.String())

// exchange sends a request and returns the reply. Errors are *move.PeerError.
func (p *peer) exchange(ctx context.Context, step string, body io.Reader) (text []byte, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(stallTimeout, func() { cancel(errStalled) })
	defer timer.Stop()
	if r, ok := body.(*bytes.Reader); ok { // unwrapped, so that the client can repeat it after a rate limit
		timer.Reset(stallTimeout * time.Duration(1+r.Len()>>20))
	} else {
		body = &watchedReader{body, timer}
	}
	response, err := p.client.ExchangeMove(ctx, step, body)
	if err == nil {
		defer response.Close()
		text, err = io.ReadAll(io.LimitReader(response, maxMessageBytes))
	}
	switch {
	case err == nil:
		return text, nil
	case context.Cause(ctx) == errStalled:
		err = errStalled
	case isCertificateError(err):
		err = mail.Failf(mail.Denied, "%w; use the name in its certificate, and --to-ca for a private CA", err)
	default:
		return nil, move.RequestFailed(err)
	}
	return nil, &move.PeerError{Cause: move.CauseNoReply, Err: err}
}

func isCertificateError(err error) bool {
	return errors.As(err, new(x509.UnknownAuthorityError)) || errors.As(err, new(x509.HostnameError))
}

// unusableReply returns the error for a successful reply of the destination with which the move cannot continue.
func unusableReply(kind mail.Kind, text string) error {
	return &move.PeerError{Cause: move.CausePeer, Err: mail.Fail(kind, text)}
}

// watchedReader restarts a timer whenever it is read.
type watchedReader struct {
	r     io.Reader
	timer *time.Timer
}

func (w *watchedReader) Read(b []byte) (int, error) {
	n, err := w.r.Read(b)
	w.timer.Reset(stallTimeout)
	return n, err
}
