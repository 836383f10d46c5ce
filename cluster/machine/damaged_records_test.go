package machine

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// An undecodable usage record is recounted by any command that reads it, with the same result on every replica.
func TestDamagedUsageIsRecounted(t *testing.T) {
	at := mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))
	var hashes []string
	for range 2 {
		r := newReplica(t, vfs.NewMem())
		replies, _ := r.apply(1, entryOf(at, accountCmd("a", 1000)), entryOf(at, mailCmd("12345678", "account/a"), mailCmd("123", "mailbox/a")))
		id := replies[1][0].Value.(spool.EnqueueResult).ID
		corrupt := func() {
			tx := r.db.Begin()
			if err := tx.Set([]byte("u/a"), []byte{0xff}); err != nil {
				t.Fatal(err)
			}
			if err := tx.Commit(); err != nil {
				t.Fatal(err)
			}
		}
		want := func(u quota.Usage, effects []spool.Effect) {
			t.Helper()
			if got, err := quota.Get(r.db, "a"); err != nil || got != u {
				t.Errorf("usage %+v, %v; want %+v", got, err, u)
			}
			reported := 0
			for _, e := range effects {
				if e.Kind == spool.EffectDamaged {
					reported++
				}
			}
			if reported != 1 {
				t.Errorf("reported %d times, want 1: %+v", reported, effects)
			}
		}
		corrupt()
		replies, effects := r.apply(3, entryOf(at, mailCmd("12", "account/a")))
		if replies[0][0].Err != nil {
			t.Fatal(replies[0][0].Err)
		}
		want(quota.Usage{Bytes: 13, Messages: 3}, effects)
		corrupt()
		replies, effects = r.apply(4, entryOf(at, cmd(spool.Act{Action: spool.ActBounce, By: "op", Items: []spool.Item{{Queue: "account/a", ID: id}}})))
		if replies[0][0].Err != nil {
			t.Fatal(replies[0][0].Err)
		}
		want(quota.Usage{Bytes: 5, Messages: 2}, effects)
		hashes = append(hashes, r.hash())
		r.close()
	}
	if hashes[0] != hashes[1] {
		t.Error("two replicas differ")
	}
}

// A damaged presence record does not block a login, because the access servers report presence again. The damage is
// reported as an effect.
func TestDamagedPresenceDoesNotBlockLogin(t *testing.T) {
	at := mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	login := func(session string) Command {
		return cmd(directory.Event{Kind: directory.EventStart, Login: "a", NAS: "nas", Session: session})
	}
	r.apply(1, entryOf(at, accountCmd("a", 1000)), entryOf(at, login("1")))
	tx := r.db.Begin()
	for _, key := range []string{"P/a", "p/nas"} {
		if err := tx.Set([]byte(key), []byte{0xff}); err != nil {
			t.Fatal(err)
		}
	}
	if err := tx.Commit(); err != nil {
		t.Fatal(err)
	}
	replies, effects := r.apply(3, entryOf(at, login("2")))
	if res, ok := replies[0][0].Value.(directory.EventResult); !ok || !res.Online || !res.TriggersPush {
		t.Errorf("%+v", replies[0][0])
	}
	var reported string
	for _, e := range effects {
		if e.Kind == spool.EffectDamaged {
			reported += e.Text
		}
	}
	if !strings.Contains(reported, "P/a") || !strings.Contains(reported, "p/nas") {
		t.Errorf("reported repairs: %q", reported)
	}
}

// A log written by a build without session expiry is applied as that build applied it, until the leader proposes
// its own settings.
func TestOldSettingsDoNotExpireSessions(t *testing.T) {
	at := mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	if lifetime := r.m.Settings().Limits.SessionLifetime; lifetime != 0 {
		t.Errorf("without a row: %s", lifetime)
	}
	old := DefaultSettings()
	old.Limits.SessionLifetime = 0 // omitted from the encoding
	r.apply(1, entryOf(at, Command{kind: 30, version: 1, payload: kv.Encode(old)}))
	if got := r.m.Settings(); got != old {
		t.Errorf("%+v", got)
	}
	r.apply(2, entryOf(at, cmd(DefaultSettings())))
	m, err := Load(r.db)
	if err != nil || m.Settings() != DefaultSettings() {
		t.Errorf("%+v, %v", m, err)
	}
}
