package move_test

import (
	"encoding/binary"
	"strings"
	"testing"

	"bsmtpd/account/move"
	"bsmtpd/cluster/schema"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

type Exemption = move.Exemption

const AuditOnly, NewMail = move.AuditOnly, move.NewMail

func TestDerivedGuardEqualsTheWrittenOne(t *testing.T) {
	g := move.NewGuard(schema.Kinds)
	if len(g) != len(guardedPrefixes)+3 {
		t.Errorf("%d prefixes", len(g))
	}
	for _, k := range schema.Kinds {
		for _, owner := range []string{"", "anna", "account/anna", "mailbox/anna", "quarantine/anna", "deleted/anna", "out/example.com"} {
			for _, rest := range []string{"", "/example.com", "\x00", "\x00a/b", "\x00\x00\x00\x00\x00\x00\x00\x00\x00", "\x00\x00\x00/\x00\x00\x00\x01\x02"} {
				key := k.Prefix + owner + rest
				if k.Prefix == "qd/" && strings.Contains(rest, "\x00") { // queue names have no NUL
					continue
				}
				login, id, needs, guarded := move.ParseKey(g, key)
				wantLogin, wantID, wantNeeds, wantGuarded := parseGuardedKey(key)
				if guarded != wantGuarded || guarded && (login != wantLogin || id != wantID || needs != wantNeeds) {
					t.Errorf("%q: %q %d %d %v, want %q %d %d %v", key, login, id, needs, guarded, wantLogin, wantID, wantNeeds, wantGuarded)
				}
			}
		}
	}
}

var guardedPrefixes = map[string]Exemption{
	"za/": AuditOnly,

	"A/": 0, "d/": 0, "Ao/": 0, // the account, its domains and restores
	"Ps/": 0, "Pt/": 0, "f/": 0, "Rk/": 0, "Rf/": 0, "Rs/": 0, "Rq/": 0, // credentials, filter settings, keys, forwards and servers
	"uw/": 0, "Rr/": 0, "dns/": NewMail, // the state of notices; the DNS findings of a moved account are cleared

	"Cb/": NewMail, "Cf/": NewMail, "Ce/": NewMail, "Cs/": NewMail, "Cm/": 0, "Cr/": 0, // folders
}

// parseGuardedKey returns the owner of a guarded record, the message that it describes, if any, and the exemption
// that a change needs.
func parseGuardedKey(key string) (login mail.Login, id mail.ID, needs Exemption, guarded bool) {
	if it, ok := oldParseContentKey(key); ok {
		if it.ID != 0 {
			needs = NewMail
		}
		return it.Queue.Login(), it.ID, needs, it.Queue.Login() != ""
	}
	n := strings.IndexByte(key, '/') + 1
	needs, guarded = guardedPrefixes[key[:n]]
	name := key[n:]
	if end := strings.IndexAny(name, "/\x00"); end >= 0 {
		name = name[:end]
	}
	return mail.Login(name), 0, needs, guarded
}

// oldParseContentKey returns the message of a key in a queue or its trash. For the key of a queue's digest position, it
// returns only the queue. ok is false for all other keys.
func oldParseContentKey(key string) (it spool.Item, ok bool) {
	n := strings.IndexByte(key, '/') + 1
	switch key[:n] {
	case "qd/":
		return spool.Item{Queue: spool.QueueName(key[n:])}, true
	case "m/", "tq/":
		name, rest, _ := strings.Cut(key[n:], "\x00")
		if len(rest) < 8 {
			return it, false
		}
		id := binary.BigEndian.Uint64([]byte(rest))
		return spool.Item{Queue: spool.QueueName(name), ID: mail.ID(id)}, true
	}
	return spool.Item{}, false
}
