package upgrade

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
)

// This file lets a release write a fixture. Without -update, only the previous release does so.

// formerSettings has the names that settings had before protocol version 23.
var formerSettings = map[string]string{
	"node.raft.retention_bytes": "node.raft.keep_bytes", "spool.retry_interval": "spool.retry",
	"filter.lookups.resolver": "filter.ask.resolver", "filter.quarantine_retention": "filter.quarantine_life",
	"history.retention": "history.life", "bounce.delay_warning_time": "bounce.delay_after",
}

// featureSettings has the prefixes of the settings that releases before protocol version 13 lack.
var featureSettings = []string{"filter.", "history.", "relay.", "mirror.", "delivery.resolver", "bounce.delay_warning_time"}

// adaptSettings changes the settings of s to those that the release knows.
func (f fixture) adaptSettings(s *server) {
	if f.release.isAtLeast(buildProtocol23) {
		return
	}
	changes := harness.Settings{}
	for key, value := range s.Settings {
		if former, ok := formerSettings[key]; ok {
			changes[key], changes[former] = nil, value
		}
		for _, prefix := range featureSettings {
			if !f.hasFeatures() && strings.HasPrefix(key, prefix) {
				changes[key] = nil
				delete(changes, formerSettings[key])
			}
		}
	}
	s.Set(changes)
}

// write runs the release in d.dir, and records what it has accepted in d.contents.
func (d *storedData) write(t *testing.T) {
	t.Helper()
	d.Written = time.Now().UTC().Truncate(time.Second)
	tc := d.startRelease(t)
	s, l := tc[0], newLedger()
	send := func(lineCounts ...int) {
		for _, lines := range lineCounts {
			number, message := l.newMessage(fromHeader, lines)
			s.mustAccept(customerAddress, message)
			l.expect(number, customerAddress)
		}
	}
	d.addCustomers(t, s, l)
	send(1, 40)
	if !d.encrypted || d.truncated { // encrypted data does not shrink in the archive
		send(largeLines / 2)
	}
	if d.objects {
		harness.Until(t, "the mail is in the object store", func() bool {
			status, err := s.API.Objects(t.Context())
			return err == nil && status.RemoteBytes >= s.Queue("jansen").Bytes+s.Queue("devries").Bytes
		})
	}
	if d.truncated {
		truncateLogs(t, func() { send(400, 1, 1, 1, 1, 1, 1, 1, 1, 1) }, tc...)
	}
	d.CustomerData = d.dump(t, s)
	d.BackedUp = len(l.texts)
	if d.backups {
		s.CLI("cluster", "backup", d.path(backupFile))
	}
	if d.hasRepository() {
		s.CLI("backup", "create", "--repo", d.path(repositoryDir))
	}
	send(1, 40, 40) // the state store has not flushed these
	for _, s := range tc {
		if d.killed {
			s.Kill()
		} else {
			s.Stop()
		}
	}

	d.Messages = make([]storedMessage, len(l.texts))
	for number, text := range l.texts {
		d.Messages[number].Lines = strings.Count(text, "\n")
	}
	for pending := range l.expected {
		if l.arrived[pending] == 0 {
			d.Messages[pending.number].To = pending.to
		}
	}
}

// startRelease starts the release with empty data directories.
func (d *storedData) startRelease(t *testing.T) testCluster {
	t.Helper()
	if d.encrypted {
		harness.MustRun(t, d.release.binary(t), "key", "new", d.path(keyFile))
	}
	if d.nodes > 1 {
		for i := range d.nodes {
			d.Peers = append(d.Peers, fmt.Sprintf("127.0.1.%d:%d", i+1, d.peerPort()))
		}
	}
	tc := d.newCluster(t, d.release, "127.0.0.1:1")
	for _, s := range tc {
		d.adaptSettings(s)
	}
	if d.nodes == 0 {
		tc[0].Start()
	} else {
		tc.create(t)
	}
	if d.objects {
		tc[0].CLI("objects", "enable")
	}
	return tc
}

// addCustomers adds jansen, devries and mulder. Their queues are suspended, so their mail neither leaves nor expires.
func (d *storedData) addCustomers(t *testing.T, s *server, l *ledger) {
	t.Helper()
	s.AddAccount(wire.Account{Login: "jansen", Route: "127.0.0.1:1", Quota: 1 << 40})
	testCluster{s}.suspend(t)
	if d.hasFeatures() {
		s.addPopulatedCustomer(t)
		s.setPassword(t, "devries")
	} else {
		s.AddAccount(wire.Account{Login: "devries", Route: "127.0.0.1:1"})
		must(t, s.API.Suspend(t.Context(), wire.Suspension{Scope: "account/devries", Reason: "later"}))
		s.mustAccept("info@devries.example", trainingMessage)
	}
	s.mustAccept("devries@provider.example", fromHeader+"\r\nThis is for the mailbox.\r\n")
	if d.hasSplitCustomer() {
		split := newSplitCustomer(t, s, l)
		split.send(t)
		s.CLI("delivery", "suspend", "account/mulder")
		for _, deferred := range split.deferred {
			l.expect(deferred.number, deferred.to)
		}
	}
}

// save writes file.json and file.tar.zst. The archive has no owners and times.
func (d *storedData) save(t *testing.T, file string) {
	t.Helper()
	if d.objects {
		must(t, os.Mkdir(d.path(objectsDir), 0o700))
		copyObjects(t, d.store.URL(objectsDir), d.path(objectsDir), d.store.Config())
	}
	var archive bytes.Buffer
	z, err := zstd.NewWriter(&archive, zstd.WithEncoderLevel(zstd.SpeedBestCompression))
	must(t, err)
	w := tar.NewWriter(z)
	must(t, fs.WalkDir(os.DirFS(d.dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.Type() == fs.ModeSocket {
			return err
		}
		if entry.IsDir() {
			return w.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeDir, Mode: 0o700})
		}
		data, err := os.ReadFile(d.path(name))
		must(t, err)
		must(t, w.WriteHeader(&tar.Header{Name: name, Size: int64(len(data)), Mode: 0o600}))
		_, err = w.Write(data)
		return err
	}))
	must(t, w.Close())
	must(t, z.Close())
	must(t, os.WriteFile(file+".tar.zst", archive.Bytes(), 0o644))
	text, err := json.MarshalIndent(d.contents, "", "\t")
	must(t, err)
	must(t, os.WriteFile(file+".json", append(text, '\n'), 0o644))
}
