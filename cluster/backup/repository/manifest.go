package repository

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/objects/pack"
	"bsmtpd/cluster/ownership"
	"bsmtpd/host/objstore"
	"bsmtpd/mail"
)

const (
	maxManifestBytes = objstore.MaxObjectSize // about 150 bytes for each pack
	maxBackups       = 1 << 20                // manifests in one repository

	idTimeLayout = "20060102T150405Z"

	// The purposes of the keys that are derived from the operator's key.
	packKeyPurpose     = "repository packs"
	manifestKeyPurpose = "repository manifests"
)

// Backup summarizes one backup. It contains no customer data.
type Backup struct {
	ID      string    `json:"id"`
	Time    mail.Time `json:"time"` // when the state was copied
	Cluster string    `json:"cluster"`
	Node    string    `json:"node"`          // the node that wrote the backup
	Applied uint64    `json:"entry"`         // last log entry included
	Key     string    `json:"key,omitempty"` // name of the encryption key, if any

	Host         string          `json:"host,omitempty"`          // the machine on which the node ran
	RestoredFrom string          `json:"restored_from,omitempty"` // the cluster from whose backup this one was created
	Owner        ownership.Stamp `json:"owner,omitzero"`

	// Foreign means that another copy of the cluster has written the backup, and the owner does not know of it.
	Foreign bool `json:"-"`

	ownerUnknown bool // the cluster's marker is lost, so the backup may be foreign

	Bodies       int64 `json:"bodies"`
	BodyBytes    int64 `json:"body_bytes"`           // uncompressed
	StateBytes   int64 `json:"state_bytes"`          // all other records, uncompressed
	WrittenBytes int64 `json:"written_bytes"`        // added to the repository by this backup, except its manifest
	LostChunks   int64 `json:"unreadable,omitempty"` // body chunks that were unreadable and are missing; 0 if all were of removed mail

	// Damage says why the manifest is unreadable. Only ID and Time are then valid.
	Damage string `json:"damage,omitempty"`
}

// manifest describes a backup, or a checkpoint of an unfinished one. A checkpoint has no state.
//
// Its object has three lines: the manifest in JSON, the SHA-256 of that line, and its HMAC-SHA-256, which is empty
// if the backup is not encrypted.
type manifest struct {
	Format int `json:"format"`
	Backup

	// Sequence is higher than that of all backups that existed when this one began. It orders the backups even if a
	// clock was wrong.
	Sequence uint64 `json:"sequence"`

	Terms []term     `json:"terms"` // the newest Raft terms of the state
	State []part     `json:"state"`
	Index chunkIndex `json:"index"`
}

// packID is a pack.ID that is hexadecimal in JSON.
type packID struct{ pack.ID }

// MarshalText implements encoding.TextMarshaler.
func (id packID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *packID) UnmarshalText(text []byte) (err error) {
	id.ID, err = pack.ParseID(string(text))
	return err
}

// part identifies a stored pack.
type part struct {
	Pack packID `json:"id"`
	Size int64  `json:"size"`
}

// eachObject calls visit with the directory of each pack that the backup needs.
func (m *manifest) eachObject(visit func(dir string, p part)) {
	for _, p := range m.State {
		visit(stateDir, p)
	}
	for _, p := range m.Index.Parts {
		visit(indexDir, p)
	}
	for _, p := range m.Index.Packs {
		visit(packDir, p.part)
	}
}

// backupKeys are the keys of one backup. The zero value stands for no encryption.
type backupKeys struct {
	name     string // of the operator's key
	pack     *pack.Key
	manifest []byte
}

func deriveKeys(key atrest.Key) backupKeys {
	packKey, manifestKey := pack.Key(key.Derive(packKeyPurpose)), key.Derive(manifestKeyPurpose)
	return backupKeys{name: key.Name(), pack: &packKey, manifest: manifestKey[:]}
}

// sign returns the third line of a manifest object.
func (k backupKeys) sign(line []byte) []byte {
	if k.pack == nil {
		return nil
	}
	mac := hmac.New(sha256.New, k.manifest)
	mac.Write(line)
	return hex.AppendEncode(nil, mac.Sum(nil))
}

// keysOf returns the keys of a backup, or an error of kind mail.Denied if the keyring lacks its key.
func keysOf(b Backup, keyring atrest.Keyring) (backupKeys, error) {
	if b.Key == "" {
		return backupKeys{}, nil
	}
	key, err := keyring.Find("backup "+b.ID, b.Key)
	if err != nil {
		return backupKeys{}, err
	}
	return deriveKeys(key), nil
}

func (m *manifest) encode(keys backupKeys) []byte {
	line, _ := json.Marshal(m) // cannot fail
	return fmt.Appendf(nil, "%s\n%x\n%s\n", line, sha256.Sum256(line), keys.sign(line))
}

// decodeManifest decodes the manifest of backup id. It authenticates the manifest if keyring has its key.
func decodeManifest(id string, data []byte, keyring atrest.Keyring) (*manifest, error) {
	lines := bytes.SplitN(data, []byte("\n"), 4)
	if len(lines) != 4 || len(lines[3]) > 0 || string(lines[1]) != fmt.Sprintf("%x", sha256.Sum256(lines[0])) {
		return nil, errors.New("it is truncated or has a wrong checksum")
	}
	m := new(manifest)
	err := json.Unmarshal(lines[0], m)
	switch {
	case m.Format > format:
		return nil, fmt.Errorf("it has format %d, which needs a newer build", m.Format)
	case err != nil:
		return nil, err
	case m.ID != id:
		return nil, fmt.Errorf("it describes backup %q", m.ID)
	case m.Format < 1 || m.Damage != "" || slices.Contains(m.Index.Packs, nil):
		return nil, errors.New("it has invalid fields")
	}
	if keys, err := keysOf(m.Backup, keyring); err == nil && !hmac.Equal(keys.sign(lines[0]), lines[2]) {
		return nil, errors.New("it was modified after it was written")
	}
	return m, nil
}

// idPattern matches a backup ID: the time at which the backup began, and a random suffix.
var idPattern = regexp.MustCompile(`^[0-9]{8}T[0-9]{6}Z-[0-9a-f]{8}$`)

// backupObject returns the name of a backup's object in dir. Object names are in lower case.
func backupObject(dir, id string) string { return path.Join(dir, strings.ToLower(id)) }

// parseBackupObject is the inverse of backupObject.
func parseBackupObject(dir, name string) (id string, ok bool) {
	id = strings.NewReplacer("t", "T", "z", "Z").Replace(path.Base(name))
	return id, idPattern.MatchString(id) && backupObject(dir, id) == name
}

// listIDs returns the sorted IDs of the manifests or checkpoints in dir.
func (r *Repository) listIDs(ctx context.Context, dir string) (ids []string, err error) {
	err = r.store.List(ctx, dir, func(o objstore.Object) error {
		if id, ok := parseBackupObject(dir, o.Name); ok {
			ids = append(ids, id)
		}
		if len(ids) > maxBackups {
			return mail.Failf(mail.Limit, "repository %s has more than %d backups", r.name, maxBackups)
		}
		return nil
	})
	slices.Sort(ids)
	return ids, err
}

// readManifest reads a manifest or checkpoint. It returns nil if there is none, and sets Damage if it is unreadable.
func (r *Repository) readManifest(ctx context.Context, dir, id string) (*manifest, error) {
	data, err := r.readObject(ctx, backupObject(dir, id), maxManifestBytes)
	switch {
	case errors.Is(err, objstore.ErrNotFound):
		return nil, nil
	case err != nil && !isDamage(err):
		return nil, err
	case err == nil:
		var m *manifest
		if m, err = decodeManifest(id, data, r.keyring); err == nil {
			return m, nil
		}
	}
	began, _ := time.Parse(idTimeLayout, id[:len(idTimeLayout)])
	return &manifest{ID: id, Time: mail.At(began), Damage: "the manifest is unreadable: " + err.Error()}, nil
}

// eachManifest calls visit for each manifest or checkpoint in dir, including unreadable ones. It holds only one in
// memory.
func (r *Repository) eachManifest(ctx context.Context, dir string, visit func(*manifest) error) error {
	ids, err := r.listIDs(ctx, dir)
	if err != nil {
		return err
	}
	for _, id := range ids {
		m, err := r.readManifest(ctx, dir, id)
		if err == nil && m != nil {
			err = visit(m)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
