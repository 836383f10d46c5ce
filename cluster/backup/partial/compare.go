package partial

import (
	"cmp"
	"context"
	"crypto/sha256"
	"io"
	"slices"
	"strings"

	"bsmtpd/cluster/backup/repository"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/folders"
)

// comparison finds the copies of a backup that the account still has. Each copy in the cluster accounts for one copy
// in the backup, so a message that was in two folders returns to both.
//
// An ID alone proves nothing, because a cluster that was restored from an older backup reuses IDs. A message is the
// same if its ID, body ID and arrival time are. Mail that a client has copied or that has been restored before has
// other IDs, and is recognized by its content.
//
// A restore therefore needs no record of the messages that it has restored.
type comparison struct {
	backup, live []*mailCopy
	stored       spool.Reader
	bodies       backupBodies
	folderName   func(*folders.Folder) string // the present name of a folder in the backup
	progress     func(Progress)

	liveDigests map[spool.BodyID]digest // zero for an unreadable body

	inDamagedObjects int // matched copies whose packs are marked as damaged
}

type digest [sha256.Size]byte

// run sets the match of each copy that exists on both sides, and locates the bodies of the other selected copies.
func (c *comparison) run(ctx context.Context, b *repository.Reader) (err error) {
	c.liveDigests = map[spool.BodyID]digest{}
	if err := c.matchByID(ctx); err != nil {
		return err
	}
	if c.bodies, err = locateBodies(ctx, b, c.missing()); err != nil {
		return err
	}
	if err := c.matchByBody(ctx); err != nil {
		return err
	}
	return c.matchUploaded(ctx)
}

// missing returns the selected copies that have no match so far.
func (c *comparison) missing() []*mailCopy {
	return filter(c.backup, func(b *mailCopy) bool { return b.selected && b.match == nil })
}

func filter(copies []*mailCopy, keep func(*mailCopy) bool) (kept []*mailCopy) {
	for _, c := range copies {
		if keep(c) {
			kept = append(kept, c)
		}
	}
	return kept
}

// pair matches copies that have no match yet and equal keys.
func pair[K comparable](backup, live []*mailCopy, backupKey, liveKey func(*mailCopy) K) {
	candidates := map[K][]*mailCopy{}
	for _, l := range live {
		if l.match == nil {
			candidates[liveKey(l)] = append(candidates[liveKey(l)], l)
		}
	}
	for _, b := range backup {
		if key := backupKey(b); b.match == nil && len(candidates[key]) > 0 {
			b.match, candidates[key] = candidates[key][0], candidates[key][1:]
			b.match.match = b
		}
	}
}

// matchByID matches the messages that have kept their identity. A selected one counts only if it is still readable,
// or is in the object store.
func (c *comparison) matchByID(ctx context.Context) error {
	type identity struct {
		id, body mail.ID
		arrived  mail.Time
		size     int64
		to       mail.Address
	}
	key := func(m *mailCopy) identity { return identity{m.msg.ID, m.msg.Body, m.msg.Arrived, m.bodySize, m.to} }
	pair(c.backup, c.live, key, key)
	matched, err := c.withoutRemote(filter(c.live, func(l *mailCopy) bool { return l.match != nil && l.match.selected }))
	if err != nil {
		return err
	}
	readable, err := c.digestLive(ctx, matched)
	if len(readable) == len(matched) || err != nil {
		return err
	}
	for _, l := range matched {
		if c.liveDigests[l.msg.Body] == (digest{}) {
			l.match.match, l.match = nil, nil
		}
	}
	return nil
}

// withoutRemote returns the copies whose bodies are entirely local, and counts the others that are in damaged objects.
// Those must not be restored as new messages, because they become readable again when their objects are repaired.
func (c *comparison) withoutRemote(copies []*mailCopy) (local []*mailCopy, err error) {
	bodies := c.stored.Bodies()
	for _, l := range copies {
		remote, damaged := false, false
		for chunk := range bodies.RemoteChunksOf(l.msg.Body, &err) {
			p, _ := bodies.Pack(chunk.Pack) // only for the note
			remote, damaged = true, damaged || p != nil && p.Damage != ""
		}
		switch {
		case err != nil:
			return nil, err
		case damaged:
			c.inDamagedObjects++
		case !remote:
			local = append(local, l)
		}
	}
	return local, nil
}

// matchByBody matches copies with the same body and recipient, first those that are also in the same folder.
func (c *comparison) matchByBody(ctx context.Context) error {
	bodySize := func(m *mailCopy) int64 { return m.bodySize }
	backup, live, err := c.candidates(ctx, c.missing(), c.live, bodySize)
	if err != nil {
		return err
	}
	byBody, digests := map[spool.BodyID]bool{}, map[spool.BodyID]digest{}
	distinct := filter(backup, func(b *mailCopy) bool {
		seen := byBody[b.msg.Body]
		byBody[b.msg.Body] = true
		return !seen
	})
	if err := c.digestBackup(ctx, distinct, false, func(b *mailCopy, d digest) { digests[b.msg.Body] = d }); err != nil {
		return err
	}
	type content struct {
		digest digest
		to     mail.Address
		folder string
	}
	// A copy that is not selected keeps its counterpart from standing in for a selected copy in another folder.
	siblings := filter(c.backup, func(b *mailCopy) bool { return byBody[b.msg.Body] })
	pair(siblings, live, func(b *mailCopy) content { return content{digests[b.msg.Body], b.to, c.folderName(b.folder)} },
		func(l *mailCopy) content { return content{c.liveDigests[l.msg.Body], l.to, l.folder.Name} })
	pair(backup, live, func(b *mailCopy) content { return content{digests[b.msg.Body], b.to, ""} },
		func(l *mailCopy) content { return content{c.liveDigests[l.msg.Body], l.to, ""} })
	return nil
}

// matchUploaded matches received mail with messages that a client has uploaded or an operator has imported. Those
// have no recipient, and their body includes the prepended headers.
func (c *comparison) matchUploaded(ctx context.Context) error {
	received := filter(c.missing(), func(b *mailCopy) bool { return b.msg.Queue.IsFetchable() && !folders.IsPlaceholder(b.to) })
	uploaded := filter(c.live, func(l *mailCopy) bool { return folders.IsPlaceholder(l.to) })
	backup, live, err := c.candidates(ctx, received, uploaded, func(m *mailCopy) int64 { return m.msg.Size })
	if err != nil {
		return err
	}
	digests := map[*mailCopy]digest{}
	if err := c.digestBackup(ctx, backup, true, func(b *mailCopy, d digest) { digests[b] = d }); err != nil {
		return err
	}
	pair(backup, live, func(b *mailCopy) digest { return digests[b] }, func(l *mailCopy) digest { return c.liveDigests[l.msg.Body] })
	return nil
}

// candidates returns the copies that are worth comparing, because the other side has a readable, unmatched copy of
// the same size.
func (c *comparison) candidates(ctx context.Context, backup, live []*mailCopy, size func(*mailCopy) int64) (_, _ []*mailCopy, err error) {
	withSizeOf := func(copies, others []*mailCopy) []*mailCopy {
		sizes := map[int64]bool{}
		for _, o := range others {
			sizes[size(o)] = true
		}
		return filter(copies, func(m *mailCopy) bool { return m.match == nil && sizes[size(m)] })
	}
	live, err = c.digestLive(ctx, withSizeOf(live, backup))
	return withSizeOf(backup, live), live, err
}

// digestLive reads the bodies of copies in the cluster, and returns the copies that are readable.
func (c *comparison) digestLive(ctx context.Context, copies []*mailCopy) ([]*mailCopy, error) {
	byBody := slices.SortedFunc(slices.Values(copies), func(a, b *mailCopy) int { return cmp.Compare(a.msg.Body, b.msg.Body) })
	for i, l := range byBody { // in storage order
		if _, known := c.liveDigests[l.msg.Body]; known {
			continue
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if i%readAhead == 0 {
			c.prefetch(byBody[i:min(i+2*readAhead, len(byBody))])
		}
		var d digest
		r, err := c.stored.OpenBody(l.msg.Body)
		if err == nil {
			d, err = digestOf(r)
			r.Close()
		}
		if body.IsRemoteError(err) { // restoring the message could duplicate it
			return nil, mail.Failf(mail.Unavailable, `cannot compare the backup with message %s: %v; run "bsmtpd objects repair" and try again`, l.msg.ID, err)
		}
		if err != nil && !isUnreadable(err) {
			return nil, err
		}
		c.liveDigests[l.msg.Body] = d
		c.progress(Progress{Phase: "comparing", Messages: i + 1, TotalMessages: len(copies)})
	}
	return filter(copies, func(l *mailCopy) bool { return c.liveDigests[l.msg.Body] != digest{} }), nil
}

// prefetch starts to fetch the remote bodies of copies in the cluster.
func (c *comparison) prefetch(copies []*mailCopy) {
	var ids []spool.BodyID
	for _, l := range copies {
		ids = append(ids, l.msg.Body)
	}
	c.stored.Bodies().Prefetch(ids)
}

// digestBackup reads the bodies of copies in the backup, or the messages as they are delivered. It passes the zero
// digest, which matches nothing, for a damaged one.
func (c *comparison) digestBackup(ctx context.Context, copies []*mailCopy, delivered bool, use func(*mailCopy, digest)) error {
	done := 0
	return readInOrder(ctx, copies, func(ctx context.Context, b *mailCopy) (digest, error) {
		body, err := c.bodies.open(ctx, b)
		if err == nil && delivered {
			_, err = io.CopyN(io.Discard, body, b.msg.SkipBytes)
			body = io.MultiReader(strings.NewReader(b.msg.PrependHeaders), body)
		}
		if err != nil {
			return digest{}, err
		}
		return digestOf(body)
	}, func(b *mailCopy, d digest, err error) error {
		if err != nil && !isUnreadable(err) {
			return err
		}
		use(b, d)
		done++
		c.progress(Progress{Phase: "comparing", Messages: done, TotalMessages: len(copies)})
		return nil
	})
}

func digestOf(r io.Reader) (digest, error) {
	h := sha256.New()
	if _, err := io.Copy(h, r); err != nil {
		return digest{}, err
	}
	return digest(h.Sum(nil)), nil
}
