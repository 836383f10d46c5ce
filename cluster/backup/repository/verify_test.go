package repository_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"syscall"
	"testing"

	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host/objstore"
	"bsmtpd/mail"
	"bsmtpd/spool/folders"
)

func manifestFields(t *testing.T, store *memStore, name string) (fields map[string]json.RawMessage) {
	line, _, _ := bytes.Cut(store.objects[name].data, []byte("\n"))
	must(t, json.Unmarshal(line, &fields))
	return fields
}

// putManifestFields replaces the contents and the checksum of a manifest, but not its HMAC.
func putManifestFields(t *testing.T, store *memStore, name string, fields map[string]json.RawMessage) {
	line, err := json.Marshal(fields)
	must(t, err)
	store.edit(name, func(old []byte) []byte {
		return fmt.Appendf(nil, "%s\n%x\n%s\n", line, sha256.Sum256(line), bytes.Split(old, []byte("\n"))[2])
	})
}

func TestVerifyFindsDamageInEveryObject(t *testing.T) {
	s, intact := newServer(t, testKeyring(1)), newStore()
	s.add(6, 6000)
	s.backup(intact)
	s.add(2, 6000)
	s.backup(intact)
	reads := map[string]int{}
	intact.before = func(op, name string) error {
		if op == "get" && strings.HasPrefix(name, "packs/") {
			reads[name]++
		}
		return nil
	}
	wantNoGarbage(t, intact, s.keyring)
	for _, name := range intact.names("packs/") {
		if reads[name] != 1 {
			t.Errorf("%s was read %d times", name, reads[name])
		}
	}

	for _, name := range intact.names("") {
		for how, damage := range map[string]func(*memStore){
			"deleted":   func(s *memStore) { delete(s.objects, name) },
			"changed":   func(s *memStore) { s.edit(name, flipMiddle) },
			"truncated": func(s *memStore) { s.edit(name, func(b []byte) []byte { return b[:len(b)/2] }) },
		} {
			if how == "deleted" && strings.HasPrefix(name, "backups/") { // the same as pruning it
				continue
			}
			store := intact.clone()
			damage(store)
			r := open(t, store, s.keyring)
			result := verify(t, r)
			if result.OK() || len(result.Problems) != 1 || result.Problems[0].Object != name {
				t.Fatalf("%s was %s: %+v", name, how, result)
			}
			for _, report := range result.Backups {
				if _, err := readBackup(t.Context(), r, report.ID); (err == nil) != report.OK() {
					t.Fatalf("%s was %s: %+v, but reading gives %v", name, how, report, err)
				}
			}
			next := s.backup(store)
			wantBackup(t, r, next.ID, s.mail)
			if _, err := r.Prune(t.Context(), repository.PruneOptions{Remove: []string{result.Backups[0].ID, result.Backups[1].ID}}); err != nil {
				t.Fatal(err)
			}
			wantNoGarbage(t, store, s.keyring)
		}
	}
}

func TestDamagedPackNamesItsMessages(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	ids := s.add(3, 2000)
	_, err := s.node.IndexFolders(t.Context(), folders.Index{Login: "jansen", Cluster: s.node.Identity().Cluster, Limit: 100})
	must(t, err)
	s.backup(store)
	store.edit(store.names("packs/")[0], flipMiddle)
	want := []repository.Message{{ID: ids[1], Account: "jansen", Queue: string(testQueue), Folder: "Waiting", Body: ids[1]}}

	result := verify(t, open(t, objstore.ReadOnly(store), s.keyring))
	if wantWarning(t, result.Warnings, "could not be marked"); !slices.Equal(result.Backups[0].Messages, want) {
		t.Fatalf("%+v, want %v", result, want)
	}
	r := open(t, store, s.keyring)
	disk, _, err := tryRestore(t, r, "", repository.RestoreOptions{})
	wantError(t, err, mail.Broken, "--allow-damaged")
	if names, _ := disk.List("/data"); slices.Contains(names, datadir.IdentityName) {
		t.Errorf("the failed restore has left %q", names)
	}
	disk, restored, err := tryRestore(t, r, "", repository.RestoreOptions{AllowDamaged: true})
	if err != nil || !slices.Equal(restored.Messages, want) || restored.Info.LostChunks != 1 {
		t.Fatalf("%+v, %v", restored, err)
	}
	heir := startServer(t, disk, s.keyring, nil)
	for _, id := range ids {
		if got, err := heir.read(id); id == ids[1] && mail.KindOf(err) != mail.Broken || id != ids[1] && got != s.mail[id] {
			t.Errorf("message %s has %d bytes, %v", id, len(got), err)
		}
	}
	if next := heir.backup(newStore()); next.LostChunks != 1 {
		t.Errorf("%+v", next)
	}
}

func TestOnlyADiskErrorCountsAsDamage(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	s.add(3, 2000)
	s.backup(store)
	r := open(t, store, s.keyring)
	var failure error = errInjected
	store.before = func(op, name string) error {
		if op == "get" && strings.HasPrefix(name, "packs/") {
			return failure
		}
		return nil
	}
	_, _, restoreErr := tryRestore(t, r, "", repository.RestoreOptions{AllowDamaged: true})
	_, verifyErr := r.Verify(t.Context(), repository.VerifyOptions{})
	if !errors.Is(restoreErr, errInjected) || !errors.Is(verifyErr, errInjected) || len(store.names("damaged/")) > 0 {
		t.Fatalf("%v, %v, %q", restoreErr, verifyErr, store.names("damaged/"))
	}
	failure = objstore.NewError(store, "read", "pack", nil, syscall.EIO)
	if result := verify(t, r); len(result.Backups[0].Messages) != 3 || len(store.names("damaged/")) != 1 {
		t.Fatalf("%+v", result)
	}
	failure = nil
	wantNoGarbage(t, store, s.keyring) // including the marker
}

func TestTamperingIsDetected(t *testing.T) {
	s, intact := newServer(t, testKeyring(1)), newStore()
	s.add(1, 2000)
	s.backup(intact)

	store := intact.clone()
	name := store.names("backups/")[0]
	fields := manifestFields(t, store, name)
	fields["entry"] = json.RawMessage("1")
	putManifestFields(t, store, name, fields)
	_, err := open(t, store, s.keyring).OpenBackup(t.Context(), "")
	wantError(t, err, mail.Broken, "was modified")

	for _, dir := range []string{"packs/", "state/", "index/"} {
		store = intact.clone()
		store.edit(store.names(dir)[0], func(b []byte) []byte { // changes the first record, and corrects both checksums
			const headerBytes = 25
			record := b[headerBytes:][:binary.BigEndian.Uint32(b[headerBytes:])]
			flipMiddle(record)
			binary.BigEndian.PutUint32(record[len(record)-4:], crc32.Checksum(record[:len(record)-4], crc32.MakeTable(crc32.Castagnoli)))
			binary.BigEndian.PutUint32(b[len(b)-4:], crc32.ChecksumIEEE(b[:len(b)-4]))
			return b
		})
		if result := verify(t, open(t, store, atrest.Keyring{})); len(result.Problems) > 0 {
			t.Fatalf("the checksums are wrong: %+v", result)
		}
		if result := verify(t, open(t, store, s.keyring)); len(result.Problems) != 1 || result.Backups[0].OK() {
			t.Errorf("%s: %+v", dir, result)
		}
		_, _, err = tryRestore(t, open(t, store, s.keyring), "", repository.RestoreOptions{})
		wantError(t, err, mail.Broken, "was modified")
	}
}

func TestOtherLocationsAreRefused(t *testing.T) {
	s := newServer(t, atrest.Keyring{})
	_, err := repository.Open(t.Context(), newStore(), repository.Options{})
	if wantError(t, err, mail.NotFound, "no backup repository at memory"); !errors.Is(err, repository.ErrEmpty) {
		t.Error("the error is not ErrEmpty")
	}
	for _, c := range []struct{ name, data, want string }{
		{"notes.txt", "", `not a backup repository, and is not empty (it contains "notes.txt")`},
		{"config", `{"version":2}`, "not a backup repository"},
		{"backups/20260101t000000z-00000000", "other", "not a backup repository"},
		{"config", `{"kind":"bsmtpd backup repository","format":2,"new":true}`, "has format 2"},
	} {
		store := newStore()
		must(t, store.Put(t.Context(), c.name, []byte(c.data)))
		_, err := repository.Open(t.Context(), store, repository.Options{})
		wantError(t, err, mail.Denied, c.want)
		_, err = s.tryBackup(store)
		if wantError(t, err, mail.Denied, c.want); store.written.Load() != int64(len(c.data)) {
			t.Errorf("objects %q", store.names(""))
		}
	}
}

func TestFindAcceptsShortNames(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	first, second := s.backup(store).ID, s.backup(store).ID
	r := open(t, store, s.keyring)
	for name, want := range map[string]string{"": second, "Latest": second, first: first, " " + strings.ToLower(first): first, first[:23]: first, first[17:]: first} {
		if b, err := r.Find(t.Context(), name); err != nil || b.ID != want {
			t.Errorf("%q is %s, %v; want %s", name, b.ID, err, want)
		}
	}
	_, err := r.Find(t.Context(), first[:4])
	wantError(t, err, mail.Invalid, "matches 2 backups")
	_, err = r.Verify(t.Context(), repository.VerifyOptions{Backups: []string{"../x"}})
	wantError(t, err, mail.NotFound, "has no backup")
	day := first[:4] + "-" + first[4:6] + "-" + first[6:8]
	if b, err := r.Find(t.Context(), day); first[:8] == second[:8] {
		wantError(t, err, mail.Invalid, "matches 2 backups")
	} else if b.ID != first { // midnight has passed
		t.Errorf("%q is %s, %v; want %s", day, b.ID, err, first)
	}
	prune(t, r, repository.PruneOptions{Remove: []string{first, "latest"}})
	_, err = r.Verify(t.Context(), repository.VerifyOptions{})
	wantError(t, err, mail.NotFound, "has no backups")
}
