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
	maxURL      = 1000 // bytes
	maxOverlap  = 30 * 24 * time.Hour
)

// Stop is why a webhook gets no calls. The words are stored.
type Stop string

// The reasons.
const (
	GivenUp Stop = "given-up" // all tries of one event have failed
	Gone    Stop = "gone"     // it has answered 410
)

// Hook is a webhook: a place that is told of an account's events, one by one and in their order.
type Hook struct {
	Login  mail.Login `cbor:"-"`
	Number uint64     `cbor:"-"` // within the account, from 1

	URL   string    `cbor:"1,keyasint"`
	Kinds Choice    `cbor:"2,keyasint,omitempty"`
	Added mail.Time `cbor:"3,keyasint"`
	By    string    `cbor:"4,keyasint"`

	Secret   []byte    `cbor:"5,keyasint"`
	Old      []byte    `cbor:"6,keyasint,omitempty"` // signs as well, until OldUntil
	OldUntil mail.Time `cbor:"7,keyasint,omitempty"`

	Turn     uint64    `cbor:"8,keyasint,omitempty"`  // grows with each change of what follows: see Report
	At       Place     `cbor:"9,keyasint,omitzero"`   // it has got all up to here
	Failures int       `cbor:"10,keyasint,omitempty"` // of the next event
	Failing  mail.Time `cbor:"11,keyasint,omitempty"` // since when
	Due      mail.Time `cbor:"12,keyasint,omitempty"` // the next try, after a failure
	Stopped  Stop      `cbor:"13,keyasint,omitempty"`
	Owed     bool      `cbor:"14,keyasint,omitempty"` // its owner has not been told of that

	Calls uint64 `cbor:"15,keyasint,omitempty"` // so far
	Last  Call   `cbor:"16,keyasint,omitzero"`  // the latest that was not made by hand
}

// State is how it is, in a word: active, failing, given-up or gone.
func (h *Hook) State() string {
	switch {
	case h.Stopped != "":
		return string(h.Stopped)
	case h.Failures > 0:
		return "failing"
	}
	return "active"
}

// Secrets are those that sign now, the new one first.
func (h *Hook) Secrets(now mail.Time) [][]byte {
	if now < h.OldUntil {
		return [][]byte{h.Secret, h.Old}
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
func CheckURL(text string) (*url.URL, error) {
	wrong := func(format string, args ...any) (*url.URL, error) {
		return nil, mail.Fail(mail.Invalid, "url: "+fmt.Sprintf(format, args...))
	}
	u, err := url.Parse(strings.TrimSpace(text))
	switch {
	case err == nil && len(u.String()) > maxURL:
		return wrong("too long: %d bytes (limit %d)", len(u.String()), maxURL)
	case err == nil && u.Scheme == "http":
		return wrong("https is required, because events contain sender and recipient addresses")
	case err != nil || u.Scheme != "https" || u.Hostname() == "" || strings.ContainsFunc(u.RawQuery, func(r rune) bool { return r <= ' ' || r > '~' }):
		return wrong("%.100q is not a valid URL; an example is https://example.com/mail-events", text)
	case u.User != nil:
		return wrong("remove the user name and password; requests are authenticated by their signature")
	}
	if port, err := strconv.ParseUint(u.Port(), 10, 16); u.Port() != "" && (err != nil || port != 443 && port < 1024) {
		return wrong("port %s is not allowed; use 443, or 1024 to 65535", u.Port())
	}
	u.Fragment, u.RawFragment = "", ""
	return u, nil
}

func noHook(login mail.Login, number uint64) error {
	return mail.Fail(mail.NotFound, fmt.Sprintf("account %s has no webhook %d", login, number))
}

// Hook reads one of a feed. mail.NotFound: there is none.
func (r Reader) Hook(f *Feed, number uint64) (*Hook, error) {
	h := &Hook{Login: f.Login, Number: number}
	if f.Hooks == 0 {
		return nil, noHook(f.Login, number)
	}
	there, err := r.get(key(hookRows, f.Login, number), h, "remove the webhook and add it again")
	if err == nil && !there {
		err = noHook(f.Login, number)
	}
	return h, err
}

// Hooks reads those of a feed. Damaged ones are left out, and the error says so.
func (r Reader) Hooks(f *Feed) (all []*Hook, err error) {
	if f.Hooks == 0 {
		return nil, nil
	}
	keys, err := kv.Keys(r.R, kv.Prefix(key(hookRows, f.Login)), kv.NoLimit)
	for _, k := range keys {
		if h, herr := r.Hook(f, numberIn(k)); herr == nil {
			all = append(all, h)
		} else if mail.KindOf(herr) != mail.NotFound {
			err = herr
		}
	}
	return all, err
}

// Hooked gives at most so many of the accounts behind a login that have webhooks, or had until they left.
func (r Reader) Hooked(after mail.Login, most int) (all []mail.Login, err error) {
	for k := range r.R.Scan(kv.PrefixEnd(key(hookRows, after)), kv.PrefixEnd([]byte(hookRows)), &err) {
		login, _, _ := bytes.Cut(k[len(hookRows):], []byte{0})
		if len(all) > 0 && all[len(all)-1] == mail.Login(login) {
			continue
		}
		if len(all) == most {
			break
		}
		all = append(all, mail.Login(login))
	}
	return all, err
}

func (h *Hook) write(tx kv.Tx) error { return tx.Set(key(hookRows, h.Login, h.Number), kv.Encode(h)) }

func (h *Hook) audit(tx kv.Tx, now mail.Time, by, deed string) error {
	after, _ := json.Marshal(map[string]any{"webhook": h.Number, "host": h.Host()}) // a number and a text always can be
	return audit(tx, now, h.Login, by, "webhook "+deed, string(after))
}

func dropHooks(tx kv.Tx, login mail.Login) error {
	return errors.Join(kv.DeletePrefix(tx, key(hookRows, login)), kv.DeletePrefix(tx, key(callRows, login)))
}

// Which names a webhook.
type Which struct {
	Login  mail.Login `cbor:"1,keyasint"`
	Number uint64     `cbor:"2,keyasint"`
}

// Which names it.
func (h *Hook) Which() Which { return Which{h.Login, h.Number} }

// Find reads a webhook with its feed. mail.NotFound: there is no such account, or no such webhook.
func (r Reader) Find(w Which) (*Feed, *Hook, error) {
	f, err := r.Feed(w.Login)
	if err != nil {
		return nil, nil, err
	}
	h, err := r.Hook(f, w.Number)
	return f, h, err
}

// change lets do change a webhook.
func (w Which) change(tx kv.Tx, do func(*Feed, *Hook) error) (Done, error) {
	f, h, err := Reader{tx}.Find(w)
	if err == nil {
		err = do(f, h)
	}
	if err != nil {
		return Done{}, err
	}
	return Done{Login: w.Login}, h.write(tx)
}

// Add gives an account a webhook for what happens from now on, and switches its feed on.
type Add struct {
	Login  mail.Login `cbor:"1,keyasint"`
	URL    string     `cbor:"2,keyasint"` // as CheckURL gives it
	Kinds  Choice     `cbor:"3,keyasint,omitempty"`
	Secret []byte     `cbor:"4,keyasint"`
	By     string     `cbor:"5,keyasint"`
}

// Apply does it.
func (c Add) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	r := Reader{tx}
	if len(c.Secret) != SecretBytes || c.URL == "" || len(c.URL) > maxURL {
		return Done{}, mail.Fail(mail.Invalid, fmt.Sprintf("a webhook needs a URL of at most %d bytes and a secret of %d bytes", maxURL, SecretBytes))
	}
	f, err := r.Feed(c.Login)
	if err != nil {
		return Done{}, err
	}
	if err := r.unused(f, c.URL); err != nil {
		return Done{}, err
	}
	if f.Hooks >= MaxHooks {
		return Done{}, mail.Fail(mail.Conflict, fmt.Sprintf("account %s has reached the limit of %d webhooks; remove one first", c.Login, f.Hooks))
	}
	f.Hooks, f.Made = f.Hooks+1, f.Made+1
	if err := errors.Join(f.switchOn(tx, now), f.write(tx)); err != nil {
		return Done{}, err
	}
	h := Hook{Login: c.Login, Number: f.Made, URL: c.URL, Kinds: c.Kinds, Added: now, By: c.By, Secret: c.Secret, At: f.Last, Turn: uint64(now)}
	return Done{Login: c.Login, Hook: h.Number}, errors.Join(h.write(tx), h.audit(tx, now, c.By, "add"))
}

// unused refuses a URL that a webhook of the feed has.
func (r Reader) unused(f *Feed, url string) error {
	others, err := r.Hooks(f)
	for _, h := range others {
		if h.URL == url {
			return mail.Fail(mail.Exists, fmt.Sprintf("url: webhook %d of account %s already uses this URL; if its secret is lost, rotate it", h.Number, f.Login))
		}
	}
	if undecodable(err) {
		return nil
	}
	return err
}

// Remove takes a webhook away. The feed stays on.
type Remove struct {
	Hook Which  `cbor:"1,keyasint"`
	By   string `cbor:"2,keyasint"`
}

// Apply does it.
func (c Remove) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	f, h, err := Reader{tx}.Find(c.Hook)
	if err != nil && (h == nil || !undecodable(err)) {
		return Done{}, err
	}
	f.Hooks--
	return Done{Login: f.Login}, errors.Join(tx.Delete(key(hookRows, f.Login, h.Number)), kv.DeletePrefix(tx, key(callRows, f.Login, h.Number)), f.write(tx), h.audit(tx, now, c.By, "remove"))
}

// Rotate gives a webhook a new secret. The one before signs as well for a time, in which its owner exchanges it.
type Rotate struct {
	Hook    Which         `cbor:"1,keyasint"`
	Secret  []byte        `cbor:"2,keyasint"`
	Overlap time.Duration `cbor:"3,keyasint,omitempty"`
	By      string        `cbor:"4,keyasint"`
}

// Apply does it.
func (c Rotate) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	if len(c.Secret) != SecretBytes || c.Overlap < 0 || c.Overlap > maxOverlap {
		return Done{}, mail.Fail(mail.Invalid, "overlap: must be between 0 and 30 days")
	}
	return c.Hook.change(tx, func(_ *Feed, h *Hook) error {
		h.Secret, h.Old, h.OldUntil = c.Secret, h.Secret, now.Add(c.Overlap)
		if c.Overlap == 0 {
			h.Old = nil
		}
		return h.audit(tx, now, c.By, "rotate")
	})
}

// Resume has a webhook called at once and with all tries anew, from where it was unless something else is said.
type Resume struct {
	Hook  Which  `cbor:"1,keyasint"`
	URL   string `cbor:"2,keyasint,omitempty"` // it has moved
	After *Place `cbor:"3,keyasint,omitempty"`
	By    string `cbor:"4,keyasint"`
}

// Apply does it.
func (c Resume) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	return c.Hook.change(tx, func(f *Feed, h *Hook) error {
		if c.URL != "" && c.URL != h.URL {
			if err := (Reader{tx}).unused(f, c.URL); err != nil {
				return err
			}
			h.URL = c.URL
		}
		if c.After != nil {
			h.At = *c.After
		}
		h.Turn, h.Failures, h.Failing, h.Due, h.Stopped, h.Owed = h.Turn+1, 0, 0, 0, "", false
		return h.audit(tx, now, c.By, "resume")
	})
}
