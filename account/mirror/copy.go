package mirror

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// copyTimeout limits the time for all copies of one message. They also get at most half of the caller's remaining
// time. A message for hundreds of mirrors is accepted without some copies rather than delayed.
const copyTimeout = time.Minute

// StageCopies encrypts a message for each recipient domain that has a mirror, and stages the copies. The command
// that stores the message also commits them. Quarantined mail is copied on release instead; see StageForRelease.
// Mail for user mailboxes is not copied: it is stored here, and the owner's mirror password must not unlock it.
// The copies that fit into that command are returned in their Data instead of being staged.
//
// StageCopies never fails: a copy that cannot be made has neither Body nor Data. data must implement io.ReaderAt,
// and its read position does not change.
func (s *Service) StageCopies(ctx context.Context, cmd spool.EnqueueFiltered, data io.Reader) []catalog.StagedCopy {
	if !s.Cluster.HasMirrors() {
		return nil
	}
	ctx, cancel := withCopyTimeout(ctx)
	defer cancel()
	size := cmd.Enqueue.Size
	space := attachSpace{copies: catalog.MaxAttached, bytes: spool.ChunkBytes - size}
	return s.stageAll(ctx, cmd, &space, func() (io.ReadCloser, error) {
		readerAt, ok := data.(io.ReaderAt)
		if !ok {
			return nil, errors.New("the message data is not seekable; please report this bug")
		}
		return io.NopCloser(io.NewSectionReader(readerAt, 0, size)), nil
	})
}

// attachSpace is the space for copies that is left in a message's command.
type attachSpace struct {
	copies int
	bytes  int64
}

// reserve takes the space for one copy, and reports whether there was enough.
func (a *attachSpace) reserve(size int64) bool {
	if a.copies == 0 || size > a.bytes {
		return false
	}
	a.copies, a.bytes = a.copies-1, a.bytes-size
	return true
}

// StageForRelease is like StageCopies, for a quarantined message that is about to be released to targets. headers
// corresponds to spool.EnqueueFiltered.Copies. It fails if the message cannot be read from the object store, because
// the release can be repeated later.
func (s *Service) StageForRelease(ctx context.Context, item spool.Item, targets []spool.Target, headers []spool.Copy) ([]catalog.StagedCopy, error) {
	if !s.Cluster.HasMirrors() {
		return nil, nil
	}
	msg, ok, _ := s.Cluster.Spool().Message(item.Queue, item.ID)
	if !ok { // the release reports why
		return nil, nil
	}
	cmd := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: msg.Envelope(), Targets: targets, Size: msg.BodySize()}, Copies: headers}
	stored := storedBody{spool: s.Cluster.Spool(), id: msg.Body}
	ctx, cancel := withCopyTimeout(ctx)
	defer cancel()
	staged := s.stageAll(ctx, cmd, &attachSpace{}, stored.open)
	if ctx.Err() != nil && len(staged) > 0 && stored.spool.Bodies().IsRemote(msg.Body) {
		stored.note(&mail.Error{Kind: mail.Unavailable, Err: &body.RemoteError{Err: ctx.Err()}})
	}
	return staged, stored.remoteErr()
}

// withCopyTimeout returns the context for stageAll; see copyTimeout.
func withCopyTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	timeout := copyTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	return context.WithTimeout(ctx, timeout)
}

func (s *Service) stageAll(ctx context.Context, cmd spool.EnqueueFiltered, space *attachSpace, open func() (io.ReadCloser, error)) (staged []catalog.StagedCopy) {
	for i, t := range cmd.Enqueue.Targets {
		if !t.Queue.IsFetchable() {
			continue
		}
		domains, groups := s.groupByDomain(t.To)
		for n, to := range groups {
			m, err := s.Catalog().Mirror(t.Queue.Login(), domains[n])
			if err != nil {
				s.copies.WithLabelValues("failed").Inc()
				s.Log.Error("message accepted without a mirror copy", "domain", string(domains[n]), "error", err)
			}
			if m == nil {
				continue
			}
			meta := catalog.Metadata{Envelope: cmd.Enqueue.Envelope, Size: cmd.Enqueue.Size, Received: cmd.Received}
			meta.Envelope.To = mail.WithoutForwarding(to) // a resent copy is never bounced or returned
			if len(cmd.Copies) > i {
				meta.PrependHeaders, meta.SkipBytes = cmd.Copies[i].PrependHeaders, cmd.Copies[i].SkipBytes
			}
			c, result := s.stageOne(ctx, m, &meta, space, open)
			s.copies.WithLabelValues(result).Inc()
			c.Target = i
			staged = append(staged, c)
		}
	}
	return staged
}

// groupByDomain groups recipients by domain, in order of first appearance. A subdomain counts as the parent that
// accepts its mail.
func (s *Service) groupByDomain(recipients []mail.Recipient) (domains []mail.Domain, groups [][]mail.Recipient) {
	for _, r := range recipients {
		domain, _ := s.Cluster.Directory().HostedName(r.Address.Domain()) // mail is never rejected because of its copy
		i := slices.Index(domains, domain)
		if i < 0 {
			i, domains, groups = len(groups), append(domains, domain), append(groups, nil)
		}
		groups[i] = append(groups[i], r)
	}
	return domains, groups
}

// stageOne encrypts one copy, and attaches or stages it. It also returns the result label for the metric.
func (s *Service) stageOne(ctx context.Context, m *catalog.Mirror, meta *catalog.Metadata, space *attachSpace, open func() (io.ReadCloser, error)) (catalog.StagedCopy, string) {
	c := catalog.StagedCopy{Ref: m.Ref(), Domain: m.Domain, Retention: m.Retention, Expires: s.Cluster.Now().Add(m.Retention), MaxBytes: int64(s.cfg.Load().MaxBytes)}
	secret, ok := s.secrets.getAdvanced(m.Key.ID, catalog.ExpiryHour(c.Expires))
	if !ok {
		return c, "no-key" // reported by Warnings
	}
	if state, err := s.Catalog().State(c.Ref); err == nil && !state.HasCapacity(meta.Size, c.MaxBytes) {
		return c, "no-room"
	}
	if ctx.Err() != nil {
		return c, "failed" // the previous copy has logged the cause
	}
	c.Hour = secret.Hour // later than requested if a clock was ahead
	data, err := open()
	if err == nil {
		defer data.Close()
		c.Body, c.Data, err = s.writeCopy(ctx, m.Key.Public, &secret, meta, data, space)
	}
	if err != nil && !body.IsRemoteError(err) { // StageForRelease returns that error
		s.Log.Warn("cannot create mirror copy; accepting the message without one", "domain", string(m.Domain), "error", err)
	}
	if err != nil {
		return c, "failed"
	}
	return c, "made"
}

// writeCopy encrypts a copy. It returns the copy itself if that fits into space, and otherwise its staged body.
func (s *Service) writeCopy(ctx context.Context, public string, secret *keySecret, meta *catalog.Metadata, data io.Reader, space *attachSpace) (staged spool.BodyID, attached []byte, err error) {
	if prefix := encodePrefix(meta); space.reserve(compactSize(prefix, meta.Size)) {
		r, err := s.ratchets.use(public, time.Now())
		if err == nil {
			attached, err = sealCompact(r, secret, prefix, data, meta.Size)
		}
		return 0, attached, err
	}
	sealed, err := seal(public, secret, meta, data)
	if err == nil {
		staged, err = s.Cluster.StageMirrorCopy(ctx, sealed, paddedSize(meta.Size+minPaddedSize))
	}
	return staged, nil, err
}
