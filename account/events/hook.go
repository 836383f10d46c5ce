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

// Bounds of webhooks.
const (
	MaxHooks    = 10 // of an account
	SecretBytes = 32
	maxURLBytes = 1000 // bytes
	maxOverlap  = 30 * 24 * time.Hour
)

// StopReason is why a webhook gets no calls. The words are stored.
type StopReason string

// The reasons.
const (
	StopRetriesExhausted StopReason = "given-up" // all tries of one event have failed
	StopGone             StopReason = "gone"     // it has answered 410
)

// Hook is a webhook: a place that is told of an account's events, one by one and in their order.
type Hook struct {
	Login  mail.Login `cbor:"-"`
	Number uint64     `cbor:"-"` // within the account, from 1

	URL   string     `cbor:"1,keyasint"`
	Kinds KindFilter `cbor:"2,keyasint,omitempty"`
	Added mail.Time  `cbor:"3,keyasint"`
	By    string     `cbor:"4,keyasint"`

	Secret         []byte    `cbor:"5,keyasint"`
	OldSecret      []byte    `cbor:"6,keyasint,omitempty"` // signs as well, until OldSecretUntil
	OldSecretUntil mail.Time `cbor:"7,keyasint,omitempty"`

	Version       uint64     `cbor:"8,keyasint,omitempty"`  // grows with each change of what follows: see Report
	Position      Position   `cbor:"9,keyasint,omitzero"`   // it has got all up to here
	Failures      int        `cbor:"10,keyasint,omitempty"` // of the next event
	FailingSince  mail.Time  `cbor:"11,keyasint,omitempty"` // since when
	RetryAt       mail.Time  `cbor:"12,keyasint,omitempty"` // the next try, after a failure
	StopReason    StopReason `cbor:"13,keyasint,omitempty"`
	NoticePending bool       `cbor:"14,keyasint,omitempty"` // its owner has not been told of that

	AttemptCount uint64  `cbor:"15,keyasint,omitempty"` // so far
	LastAttempt  Attempt `cbor:"16,keyasint,omitzero"`  // the latest that was not made by hand
}

// State is how it is, in a word: active, failing, given-up or gone.
func (h *Hook) State() string {
	switch {
	case h.StopReason != "":
		return string(h.StopReason)
	case h.Failures > 0:
		return "failing"
	}
	return "active"
}

// Secrets are those that sign now, the new one first.
func (h *Hook) Secrets(now mail.Time) [][]byte {
	if now < h.OldSecretUntil {
		return [][]byte{h.Secret, h.OldSecret}
	}
	return [][]byte{h.Secret}
}

// Host is where it leads. The rest of its URL may hold a password, and stays out of letters, the log and the audit.
func (h *Hook) Host() string {
	_, rest, _ := strings.Cut(h.URL, "://")
	if i := strings.IndexAny(rest, "/?#"); i >= 0 {
		return rest[:i]
	}
	return rest
}

// CheckURL reads where a webhook is to lead. Whether that may be called is seen at each call, for names change.
// It is for who proposes: what package url takes may differ from build to build.
func CheckURL(rawURL string) (*url.URL, error) {
	invalid := func(format string, args ...any) (*url.URL, error) {
		return nil, mail.Fail(mail.Invalid, "url: "+fmt.Sprintf(format, args...))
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
	return mail.Fail(mail.NotFound, fmt.Sprintf("account %s has no webhook %d", login, number))
}

// Hook reads one of a feed. mail.NotFound: there is none.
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

// Hooks reads those of a feed. Damaged ones are left out, and the error says so.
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

// LoginsWithHooks gives at most so many of the accounts behind a login that have webhooks, or had until they left.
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
	after, _ := json.Marshal(map[string]any{"webhook": h.Number, "host": h.Host()}) // a number and a text always can be
	return audit(tx, now, h.Login, by, "webhook "+action, string(after))
}

func deleteHooks(tx kv.Tx, login mail.Login) error {
	return errors.Join(kv.DeletePrefix(tx, key(hookPrefix, login)), kv.DeletePrefix(tx, key(attemptPrefix, login)))
}

// HookID names a webhook.
type HookID struct {
	Login  mail.Login `cbor:"1,keyasint"`
	Number uint64     `cbor:"2,keyasint"`
}

// ID names it.
func (h *Hook) ID() HookID { return HookID{h.Login, h.Number} }

// FindHook reads a webhook with its feed. mail.NotFound: there is no such account, or no such webhook.
func (r Reader) FindHook(id HookID) (*Feed, *Hook, error) {
	f, err := r.Feed(id.Login)
	if err != nil {
		return nil, nil, err
	}
	h, err := r.Hook(f, id.Number)
	return f, h, err
}

// update lets do change a webhook.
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

// AddHook gives an account a webhook for what happens from now on, and switches its feed on.
type AddHook struct {
	Login  mail.Login `cbor:"1,keyasint"`
	URL    string     `cbor:"2,keyasint"` // as CheckURL gives it
	Kinds  KindFilter `cbor:"3,keyasint,omitempty"`
	Secret []byte     `cbor:"4,keyasint"`
	By     string     `cbor:"5,keyasint"`
}

// Apply does it.
func (c AddHook) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	r := Reader{tx}
	if len(c.Secret) != SecretBytes || c.URL == "" || len(c.URL) > maxURLBytes {
		return Result{}, mail.Fail(mail.Invalid, fmt.Sprintf("a webhook needs a URL of at most %d bytes and a secret of %d bytes", maxURLBytes, SecretBytes))
	}
	f, err := r.Feed(c.Login)
	if err != nil {
		return Result{}, err
	}
	if err := r.checkURLUnused(f, c.URL); err != nil {
		return Result{}, err
	}
	if f.HookCount >= MaxHooks {
		return Result{}, mail.Fail(mail.Conflict, fmt.Sprintf("account %s has reached the limit of %d webhooks; remove one first", c.Login, f.HookCount))
	}
	f.HookCount, f.LastHookNumber = f.HookCount+1, f.LastHookNumber+1
	if err := errors.Join(f.enable(tx, now), f.write(tx)); err != nil {
		return Result{}, err
	}
	h := Hook{Login: c.Login, Number: f.LastHookNumber, URL: c.URL, Kinds: c.Kinds, Added: now, By: c.By, Secret: c.Secret, Position: f.Last, Version: uint64(now)}
	return Result{Login: c.Login, Hook: h.Number}, errors.Join(h.write(tx), h.audit(tx, now, c.By, "add"))
}

// checkURLUnused refuses a URL that a webhook of the feed has.
func (r Reader) checkURLUnused(f *Feed, url string) error {
	others, err := r.Hooks(f)
	for _, h := range others {
		if h.URL == url {
			return mail.Fail(mail.Exists, fmt.Sprintf("url: webhook %d of account %s already uses this URL; if its secret is lost, rotate it", h.Number, f.Login))
		}
	}
	if isUndecodable(err) {
		return nil
	}
	return err
}

// RemoveHook takes a webhook away. The feed stays on.
type RemoveHook struct {
	Hook HookID `cbor:"1,keyasint"`
	By   string `cbor:"2,keyasint"`
}

// Apply does it.
func (c RemoveHook) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	f, h, err := Reader{tx}.FindHook(c.Hook)
	if err != nil && (h == nil || !isUndecodable(err)) {
		return Result{}, err
	}
	f.HookCount--
	return Result{Login: f.Login}, errors.Join(tx.Delete(key(hookPrefix, f.Login, h.Number)), kv.DeletePrefix(tx, key(attemptPrefix, f.Login, h.Number)), f.write(tx), h.audit(tx, now, c.By, "remove"))
}

// RotateSecret gives a webhook a new secret. The one before signs as well for a time, in which its owner exchanges it.
type RotateSecret struct {
	Hook    HookID        `cbor:"1,keyasint"`
	Secret  []byte        `cbor:"2,keyasint"`
	Overlap time.Duration `cbor:"3,keyasint,omitempty"`
	By      string        `cbor:"4,keyasint"`
}

// Apply does it.
func (c RotateSecret) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	if len(c.Secret) != SecretBytes || c.Overlap < 0 || c.Overlap > maxOverlap {
		return Result{}, mail.Fail(mail.Invalid, "overlap: must be between 0 and 30 days")
	}
	return c.Hook.update(tx, func(_ *Feed, h *Hook) error {
		h.Secret, h.OldSecret, h.OldSecretUntil = c.Secret, h.Secret, now.Add(c.Overlap)
		if c.Overlap == 0 {
			h.OldSecret = nil
		}
		return h.audit(tx, now, c.By, "rotate")
	})
}

// ResumeHook has a webhook called at once and with all tries anew, from where it was unless something else is said.
type ResumeHook struct {
	Hook  HookID    `cbor:"1,keyasint"`
	URL   string    `cbor:"2,keyasint,omitempty"` // it has moved
	After *Position `cbor:"3,keyasint,omitempty"`
	By    string    `cbor:"4,keyasint"`
}

// Apply does it.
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
