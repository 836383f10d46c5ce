package events

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Webhook limits.
const (
	MaxHooks    = 10 // per account
	SecretBytes = 32
	maxURLBytes = 1000
	maxOverlap  = 30 * 24 * time.Hour
)

// StopReason is why deliveries to a webhook have stopped. The values are stored.
type StopReason string

// The stop reasons.
const (
	StopRetriesExhausted StopReason = "given-up" // all attempts for one event failed
	StopGone             StopReason = "gone"     // the endpoint returned 410 Gone
)

// Hook is a webhook: an HTTPS endpoint that receives an account's events one at a time, in order.
type Hook struct {
	Login  mail.Login `cbor:"-"`
	Number uint64     `cbor:"-"` // unique within the account, starting at 1

	URL   string     `cbor:"1,keyasint"`
	Kinds KindFilter `cbor:"2,keyasint,omitempty"`
	Added mail.Time  `cbor:"3,keyasint"`
	By    string     `cbor:"4,keyasint"`

	Secret         []byte    `cbor:"5,keyasint"`
	OldSecret      []byte    `cbor:"6,keyasint,omitempty"` // also used for signing until OldSecretUntil
	OldSecretUntil mail.Time `cbor:"7,keyasint,omitempty"`

	Version       uint64     `cbor:"8,keyasint,omitempty"`  // increases with each RecordProgress and ResumeHook
	Position      Position   `cbor:"9,keyasint,omitzero"`   // all events up to here have been handled
	Failures      int        `cbor:"10,keyasint,omitempty"` // failed attempts for the next event
	FailingSince  mail.Time  `cbor:"11,keyasint,omitempty"` // time of the first of those failures
	RetryAt       mail.Time  `cbor:"12,keyasint,omitempty"` // time of the next attempt after a failure
	StopReason    StopReason `cbor:"13,keyasint,omitempty"`
	NoticePending bool       `cbor:"14,keyasint,omitempty"` // the customer has not yet been notified of the stop

	AttemptCount uint64  `cbor:"15,keyasint,omitempty"` // total number of recorded attempts
	LastAttempt  Attempt `cbor:"16,keyasint,omitzero"`  // latest automatic attempt, without its Cause
}

// State returns "active", "failing", "given-up" or "gone".
func (h *Hook) State() string {
	switch {
	case h.StopReason != "":
		return string(h.StopReason)
	case h.Failures > 0:
		return "failing"
	}
	return "active"
}

// Secrets returns the secrets to sign with at now, newest first.
func (h *Hook) Secrets(now mail.Time) [][]byte {
	if now < h.OldSecretUntil {
		return [][]byte{h.Secret, h.OldSecret}
	}
	return [][]byte{h.Secret}
}

// Host returns the host and port of the URL. The rest of the URL may contain a password, and must not appear in
// notices, logs or the audit log.
func (h *Hook) Host() string {
	_, rest, _ := strings.Cut(h.URL, "://")
	if i := strings.IndexAny(rest, "/?#"); i >= 0 {
		return rest[:i]
	}
	return rest
}

// CheckURL parses and validates a webhook URL. The destination address is checked at each connection instead,
// because DNS records can change. Only the proposer of a command may call CheckURL, because net/url may behave
// differently between builds.
func CheckURL(rawURL string) (*url.URL, error) {
	invalid := func(format string, args ...any) (*url.URL, error) {
		return nil, mail.InvalidField("url", format, args...)
	}
	u, err := url.Parse(strings.TrimSpace(rawURL))
	switch {
	case err == nil && len(u.String()) > maxURLBytes:
		return invalid("too long: %d bytes (limit %d)", len(u.String()), maxURLBytes)
	case err == nil && u.Scheme == "http":
		return invalid("https is required, because events contain sender and recipient addresses")
	case err != nil || u.Scheme != "https" || u.Hostname() == "" || strings.ContainsFunc(u.RawQuery, func(r rune) bool { return r <= ' ' || r > '~' }):
		return invalid("%.100q is not a valid URL; an example is https://example.com/mail-events", rawURL)
	case u.User != nil:
		return invalid("remove the user name and password; requests are authenticated by their signature")
	}
	if port, err := strconv.ParseUint(u.Port(), 10, 16); u.Port() != "" && (err != nil || port != 443 && port < 1024) {
		return invalid("port %s is not allowed; use 443, or 1024 to 65535", u.Port())
	}
	u.Fragment, u.RawFragment = "", ""
	return u, nil
}

func errNoHook(login mail.Login, number uint64) error {
	return mail.Failf(mail.NotFound, "account %s has no webhook %d", login, number)
}

// Hook returns one of a feed's webhooks, or mail.NotFound.
func (r Reader) Hook(f *Feed, number uint64) (*Hook, error) {
	h := &Hook{Login: f.Login, Number: number}
	if f.HookCount == 0 {
		return nil, errNoHook(f.Login, number)
	}
	found, err := r.get(key(hookPrefix, f.Login, number), h, "remove the webhook and add it again")
	if err == nil && !found {
		err = errNoHook(f.Login, number)
	}
	return h, err
}

// Hooks returns a feed's webhooks. It omits undecodable ones and reports them in the error.
func (r Reader) Hooks(f *Feed) (hooks []*Hook, err error) {
	if f.HookCount == 0 {
		return nil, nil
	}
	keys, err := kv.Keys(r.R, kv.Prefix(key(hookPrefix, f.Login)), kv.NoLimit)
	for _, k := range keys {
		if h, herr := r.Hook(f, keyNumber(k)); herr == nil {
			hooks = append(hooks, h)
		} else if mail.KindOf(herr) != mail.NotFound {
			err = herr
		}
	}
	return hooks, err
}

// LoginsWithHooks returns up to limit logins after the given one with webhook records. It may include removed
// accounts.
func (r Reader) LoginsWithHooks(after mail.Login, limit int) (logins []mail.Login, err error) {
	for k := range r.R.Scan(kv.PrefixEnd(key(hookPrefix, after)), kv.PrefixEnd([]byte(hookPrefix)), &err) {
		login, _, _ := bytes.Cut(k[len(hookPrefix):], []byte{0})
		if len(logins) > 0 && logins[len(logins)-1] == mail.Login(login) {
			continue
		}
		if len(logins) == limit {
			break
		}
		logins = append(logins, mail.Login(login))
	}
	return logins, err
}

func (h *Hook) write(tx kv.Tx) error { return tx.Set(key(hookPrefix, h.Login, h.Number), kv.Encode(h)) }

func (h *Hook) audit(tx kv.Tx, now mail.Time, by, action string) error {
	after, _ := json.Marshal(map[string]any{"webhook": h.Number, "host": h.Host()}) // cannot fail for a number and a string
	return audit(tx, now, h.Login, by, "webhook "+action, string(after))
}

func deleteHooks(tx kv.Tx, login mail.Login) error {
	return errors.Join(kv.DeletePrefix(tx, key(hookPrefix, login)), kv.DeletePrefix(tx, key(attemptPrefix, login)))
}

// HookID identifies a webhook.
type HookID struct {
	Login  mail.Login `cbor:"1,keyasint"`
	Number uint64     `cbor:"2,keyasint"`
}

// ID returns the webhook's identifier.
func (h *Hook) ID() HookID { return HookID{h.Login, h.Number} }

// FindHook returns a webhook and its feed. It returns mail.NotFound if the account or the webhook does not exist.
func (r Reader) FindHook(id HookID) (*Feed, *Hook, error) {
	f, err := r.Feed(id.Login)
	if err != nil {
		return nil, nil, err
	}
	h, err := r.Hook(f, id.Number)
	return f, h, err
}

// update reads the webhook, calls fn to modify it, and stores it.
func (id HookID) update(tx kv.Tx, fn func(*Feed, *Hook) error) (Result, error) {
	f, h, err := Reader{tx}.FindHook(id)
	if err == nil {
		err = fn(f, h)
	}
	if err != nil {
		return Result{}, err
	}
	return Result{Login: id.Login}, h.write(tx)
}

// AddHook is the command that adds a webhook for an account's future events. It also enables the account's feed.
type AddHook struct {
	Login  mail.Login `cbor:"1,keyasint"`
	URL    string     `cbor:"2,keyasint"` // as returned by CheckURL
	Kinds  KindFilter `cbor:"3,keyasint,omitempty"`
	Secret []byte     `cbor:"4,keyasint"`
	By     string     `cbor:"5,keyasint"`
}

// Apply implements Command.
func (c AddHook) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	r := Reader{tx}
	if len(c.Secret) != SecretBytes || c.URL == "" || len(c.URL) > maxURLBytes {
		return Result{}, mail.Failf(mail.Invalid, "a webhook needs a URL of at most %d bytes and a secret of %d bytes", maxURLBytes, SecretBytes)
	}
	f, err := r.Feed(c.Login)
	if err != nil {
		return Result{}, err
	}
	if err := r.checkURLUnused(f, c.URL); err != nil {
		return Result{}, err
	}
	if f.HookCount >= MaxHooks {
		return Result{}, mail.Failf(mail.Conflict, "account %s has reached the limit of %d webhooks; remove one first", c.Login, f.HookCount)
	}
	f.HookCount, f.LastHookNumber = f.HookCount+1, f.LastHookNumber+1
	if err := errors.Join(f.enable(tx, now), f.write(tx)); err != nil {
		return Result{}, err
	}
	h := Hook{Login: c.Login, Number: f.LastHookNumber, URL: c.URL, Kinds: c.Kinds, Added: now, By: c.By, Secret: c.Secret, Position: f.Last, Version: uint64(now)}
	return Result{Login: c.Login, Hook: h.Number}, errors.Join(h.write(tx), h.audit(tx, now, c.By, "add"))
}

// checkURLUnused returns mail.Exists if one of the feed's webhooks already has the URL.
func (r Reader) checkURLUnused(f *Feed, url string) error {
	others, err := r.Hooks(f)
	for _, h := range others {
		if h.URL == url {
			text := fmt.Sprintf("url: webhook %d of account %s already uses this URL; if its secret is lost, rotate it", h.Number, f.Login)
			return mail.InField("url", mail.Fail(mail.Exists, text))
		}
	}
	if mail.IsUndecodable(err) {
		return nil
	}
	return err
}

// RemoveHook is the command that deletes a webhook. The feed stays enabled.
type RemoveHook struct {
	Hook HookID `cbor:"1,keyasint"`
	By   string `cbor:"2,keyasint"`
}

// Apply implements Command.
func (c RemoveHook) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	f, h, err := Reader{tx}.FindHook(c.Hook)
	isRemovable := h != nil && mail.IsUndecodable(err)
	if err != nil && !isRemovable {
		return Result{}, err
	}
	f.HookCount--
	return Result{Login: f.Login}, errors.Join(tx.Delete(key(hookPrefix, f.Login, h.Number)), kv.DeletePrefix(tx, key(attemptPrefix, f.Login, h.Number)), f.write(tx), h.audit(tx, now, c.By, "remove"))
}

// RotateSecret is the command that replaces a webhook's secret. For the duration of Overlap, requests are signed
// with both secrets, so that the customer can update the endpoint.
type RotateSecret struct {
	Hook    HookID        `cbor:"1,keyasint"`
	Secret  []byte        `cbor:"2,keyasint"`
	Overlap time.Duration `cbor:"3,keyasint,omitempty"`
	By      string        `cbor:"4,keyasint"`
}

// Apply implements Command.
func (c RotateSecret) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	if len(c.Secret) != SecretBytes || c.Overlap < 0 || c.Overlap > maxOverlap {
		return Result{}, mail.InvalidField("overlap", "must be between 0 and 30 days")
	}
	return c.Hook.update(tx, func(_ *Feed, h *Hook) error {
		h.Secret, h.OldSecret, h.OldSecretUntil = c.Secret, h.Secret, now.Add(c.Overlap)
		if c.Overlap == 0 {
			h.OldSecret = nil
		}
		return h.audit(tx, now, c.By, "rotate")
	})
}

// ResumeHook is the command that resets a webhook's failures and restarts delivery immediately. Delivery continues
// from the webhook's position, or from After if that is set.
type ResumeHook struct {
	Hook  HookID    `cbor:"1,keyasint"`
	URL   string    `cbor:"2,keyasint,omitempty"` // new URL; empty to keep the current one
	After *Position `cbor:"3,keyasint,omitempty"`
	By    string    `cbor:"4,keyasint"`
}

// Apply implements Command.
func (c ResumeHook) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	return c.Hook.update(tx, func(f *Feed, h *Hook) error {
		if c.URL != "" && c.URL != h.URL {
			if err := (Reader{tx}).checkURLUnused(f, c.URL); err != nil {
				return err
			}
			h.URL = c.URL
		}
		if c.After != nil {
			h.Position = *c.After
		}
		h.Version, h.Failures, h.FailingSince, h.RetryAt, h.StopReason, h.NoticePending = h.Version+1, 0, 0, 0, "", false
		return h.audit(tx, now, c.By, "resume")
	})
}
