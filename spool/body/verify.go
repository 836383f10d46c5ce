package body

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// VerifyOptions gives Reader.Verify the references to check and the callbacks for its findings.
type VerifyOptions struct {
	// EachRef calls addRef for every reference to a body, with the expected size and a human-readable description
	// of the owner. isRemoved marks an owner in the trash. EachRef is called once per batch, and first is true on the first call.
	EachRef func(addRef func(id ID, size int64, owner string, isRemoved bool), first bool) error

	// BatchSize limits the number of bodies whose references are counted in one pass. This bounds the memory of
	// Verify, at about 60 bytes per body.
	BatchSize int

	ReportLoss        func(format string, args ...any) // called for mail that is unreadable or would be deleted too early
	ReportRemovedLoss func(format string, args ...any) // called instead if all of that mail is in the trash
	ReportLeak        func(format string, args ...any) // called for faults that only waste space
	OnRecord          func()                           // called for each record read
}

// bodyRefs summarizes the references to one body.
type bodyRefs struct {
	refs  int32
	size  int64
	owner string // describes one of the owners, for fault reports

	isLive bool // some owner is not in the trash
}

// Verify checks each body against its references, and returns the number and total size of the bodies. To bound
// memory use, it processes them in batches in order of ID, and enumerates the references again for each batch. It
// checks the records of remote chunks, but reads no object.
func (r Reader) Verify(opts VerifyOptions) (bodies, bytes int64, err error) {
	v := &verifier{Reader: r, VerifyOptions: opts}
	err = errors.Join(v.run(), v.verifyRemote())
	return v.bodies, v.bytes, err
}

// verifier holds the state of one call to Reader.Verify.
type verifier struct {
	Reader
	VerifyOptions
	bodies, bytes int64
}

func (v *verifier) run() error {
	for from, more := ID(0), true; more; {
		refsByID := map[ID]bodyRefs{}
		below := ^ID(0)
		err := v.EachRef(func(id ID, size int64, owner string, isRemoved bool) {
			if id < from || id >= below {
				return
			}
			want := refsByID[id]
			refsByID[id] = bodyRefs{want.refs + 1, size, owner, want.isLive || !isRemoved}
			if len(refsByID) > 2*v.BatchSize {
				below = dropUpperHalf(refsByID)
			}
		}, from == 0)
		if err != nil {
			return err
		}
		if err := v.compareBodies(from, below, refsByID); err != nil {
			return err
		}
		from, more = below, below != ^ID(0)
	}
	return nil
}

// dropUpperHalf deletes the half of refsByID with the higher IDs, and returns the lowest ID that it deleted.
func dropUpperHalf(refsByID map[ID]bodyRefs) ID {
	ids := make([]ID, 0, len(refsByID))
	for id := range refsByID { //deterministic: sorted below
		ids = append(ids, id)
	}
	slices.Sort(ids)
	ids = ids[len(ids)/2:]
	for _, id := range ids {
		delete(refsByID, id)
	}
	return ids[0]
}

// storedBody accumulates the totals of one body during a scan, in which its chunk records are adjacent.
type storedBody struct {
	id      ID
	chunks  int
	size    int64
	readErr error // the error of the first unreadable chunk
}

// compareBodies scans the bodies with IDs in [from, below) and checks them against refsByID. Entries that remain in
// refsByID afterward have no chunks at all, and are reported as lost.
func (v *verifier) compareBodies(from, below ID, refsByID map[ID]bodyRefs) error {
	lower, upper := appendUint64([]byte(chunkPrefix), uint64(from)), kv.PrefixEnd([]byte(chunkPrefix))
	if below != ^ID(0) {
		upper = appendUint64([]byte(chunkPrefix), uint64(below))
	}
	var b storedBody
	var err, remoteErr error
	add := func(id ID, size int64, readErr error) error {
		if id != b.id {
			if err := v.compareBody(b, refsByID); err != nil {
				return err
			}
			b = storedBody{id: id}
		}
		b.chunks++
		b.size += size
		b.readErr = cmp.Or(b.readErr, readErr)
		return nil
	}
	next, stop := iter.Pull(v.RemoteChunks(ChunkID{Body: from}, &remoteErr))
	defer stop()
	remote, more := next()
	addRemoteBelow := func(id ID) error {
		for ; more && remote.Body < id; remote, more = next() {
			if err := add(remote.Body, int64(remote.Len), v.checkRemoteChunk(remote)); err != nil {
				return err
			}
		}
		if mail.IsUndecodable(remoteErr) { // verifyRemote reports it
			return nil
		}
		return remoteErr
	}
	for k, value := range v.R.Scan(lower, upper, &err) {
		v.OnRecord()
		k := k[len(chunkPrefix):]
		if len(k) < 8 {
			v.ReportLeak("the key of a body chunk is damaged: %q", chunkPrefix+string(k))
			continue
		}
		id := ID(binary.BigEndian.Uint64(k))
		size, readErr := v.checkChunk(value)
		if err := errors.Join(addRemoteBelow(id), add(id, size, readErr)); err != nil {
			return err
		}
	}
	err = errors.Join(err, addRemoteBelow(below))
	if err := errors.Join(err, v.compareBody(b, refsByID)); err != nil {
		return err
	}
	v.reportMissing(refsByID)
	return nil
}

// reportMissing reports the references that remain after a scan.
func (v *verifier) reportMissing(refsByID map[ID]bodyRefs) {
	missing := make([]ID, 0, len(refsByID))
	for id := range refsByID { //deterministic: sorted below
		missing = append(missing, id)
	}
	slices.Sort(missing)
	for _, id := range missing {
		v.reportLoss(refsByID[id], "its body is missing")
	}
}

// compareBody checks one body against its references and deletes it from refsByID.
func (v *verifier) compareBody(b storedBody, refsByID map[ID]bodyRefs) error {
	if b.chunks == 0 {
		return nil
	}
	want, referenced := refsByID[b.id]
	delete(refsByID, b.id)
	v.bodies++
	v.bytes += b.size
	record, err := readRefCount(v.R, b.id)
	switch {
	case kv.IsDamage(err):
		return err
	case err != nil && referenced:
		v.reportLoss(want, "%s", err)
	case err != nil:
		v.ReportLeak("%s", err)
	case b.readErr != nil && referenced:
		v.reportLoss(want, "its body cannot be read: %s", b.readErr)
	case b.readErr != nil:
		v.ReportLeak("body %s cannot be read: %s", b.id, b.readErr)
	case referenced && (b.chunks != record.Chunks || b.size != want.size):
		v.reportLoss(want, "its body has %d bytes in %d chunks instead of %d bytes in %d", b.size, b.chunks, want.size, record.Chunks)
	case referenced && int(want.refs) > record.Refs:
		v.reportLoss(want, "its body has %d references but a reference count of %d, so it would be deleted too early", want.refs, record.Refs)
	case referenced && int(want.refs) < record.Refs:
		v.ReportLeak("the body of %s has a reference count of %d but %d references, so it would never be deleted", want.owner, record.Refs, want.refs)
	case !referenced && record.StagedUntil == 0:
		v.ReportLeak("body %s of %d bytes belongs to no message", b.id, b.size)
	case !referenced:
		listed, err := v.R.Get(stagedKey(record.StagedUntil, b.id))
		if err == nil && listed == nil {
			v.ReportLeak("staged body %s of %d bytes has no envelope and would never be deleted", b.id, b.size)
		}
		return err
	}
	return nil
}

// reportLoss reports the loss of a body that has the given references.
func (v *verifier) reportLoss(refs bodyRefs, format string, args ...any) {
	report := v.ReportRemovedLoss
	if refs.isLive {
		report = v.ReportLoss
	}
	report("%s: %s", refs.owner, fmt.Sprintf(format, args...))
}
