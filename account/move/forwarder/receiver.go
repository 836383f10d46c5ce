package forwarder

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

const (
	maxMemoryBytes = 256 << 10 // larger bodies are buffered in a temporary file
	tempPrefix     = "moved-"
)

// Receiver stores the mail that the source of a move forwards. It accepts mail for a full account, because the
// sender has already had its 250 reply, and tells the source to defer further mail.
type Receiver struct {
	Moves     move.Reader
	Directory directory.Reader
	Spool     spool.Reader
	Quota     quota.Reader
	Limits    func() directory.Limits
	Proposer  command.Proposer

	// Protocol returns the protocol version that the cluster may use.
	Protocol func() (int, error)

	// Admit returns an error if the node cannot store mail now.
	Admit func() error

	// Store queues a message, subject to the operator rules. body is also an io.ReaderAt. It returns mail.Exists if
	// the message has been stored before.
	Store func(ctx context.Context, r *move.Receipt, m spool.EnqueueFiltered, a history.Arrival, body io.Reader) (spool.EnqueueResult, error)

	FS      host.FS
	TempDir string

	tempSeq   atomic.Uint64
	cleanTemp sync.Once
	present   inventories
}

// Receive handles one request of a move's source, which the caller has authenticated, and returns the reply.
func (r *Receiver) Receive(ctx context.Context, ref move.Ref, src io.Reader) ([]byte, error) {
	req, err := move.ReadRequest(src, ref.Login)
	if err != nil {
		return nil, err
	}
	in, err := r.receiving(ctx, ref)
	if err != nil {
		return nil, err
	}
	switch {
	case req.Message != nil:
		err = r.store(ctx, in, req.Message, src)
	case req.Last:
		err = command.Do(ctx, r.Proposer, move.Revoke{Ref: ref})
	case req.AskProtocol:
		protocol, err := r.Protocol()
		return move.Reply{Account: ref.Login, Protocol: protocol}.Encode(), err
	default:
		err = r.checkOnwardMove(ref.Login)
	}
	if err != nil {
		return nil, err
	}
	reply := move.Reply{Account: ref.Login, Incomplete: in.Incomplete && req.Message == nil}
	if req.WantForwards { // before isFull, which notices if the account is removed meanwhile
		if reply.Forwards, err = relay.ReportForwards(r.Directory, ref.Login, req.KnownForwards); err != nil {
			return nil, err
		}
	}
	if reply.Full, err = r.isFull(ref.Login); err != nil {
		return nil, err
	}
	for _, login := range req.Mailboxes[:min(len(req.Mailboxes), move.MaxFullMailboxes)] {
		if covered, _ := r.Moves.Covers(ref, login); covered { // an unreadable mailbox must not stop the others' mail
			if full, err := r.isFull(login); full && err == nil {
				reply.FullMailboxes = append(reply.FullMailboxes, login)
			}
		}
	}
	return reply.Encode(), nil
}

// receiving returns a move whose source may forward mail. The source does so only after the account has opened, so a
// cluster that was restored from just before that opens it again.
func (r *Receiver) receiving(ctx context.Context, ref move.Ref) (*move.Incoming, error) {
	if in, _ := r.Moves.Incoming(ref); in != nil && in.Phase == move.Staging && in.Imported {
		if _, err := command.Propose(ctx, r.Proposer, move.Open{Ref: ref, By: in.By}); err != nil {
			return nil, err
		}
	}
	return r.Moves.Receiving(ref)
}

// checkOnwardMove returns an error if the account has moved on to a cluster that may have lost it, so that the source
// keeps its copy.
func (r *Receiver) checkOnwardMove(login mail.Login) error {
	o, err := r.Moves.Outgoing(login)
	switch {
	case o.IsForwarding() && o.Problem != "":
		text := fmt.Sprintf(`account %s has moved on to %s, and its forwarding fails; see "bsmtpd status" at the destination`, login, o.To)
		return mail.Fail(mail.Unavailable, text).WithCode(mail.CodeMoveOnward)
	case o != nil && o.Returning:
		closed := directory.MoveClosed.Err(login)
		return &mail.Error{Kind: mail.KindOf(closed), Code: mail.CodeMoveOnward, Err: closed}
	}
	return err
}

// queueFor returns the queue for a message. Mail for a user mailbox that has been purged here since the move goes to
// the account's own mailbox or quarantine, because the source has accepted it. A user's earlier mail goes only to
// that user.
func (r *Receiver) queueFor(ref move.Ref, m *move.Message) (spool.QueueName, error) {
	covered, err := r.Moves.Covers(ref, m.Key.Queue.Login())
	if m.Resent && m.Mailbox != "" && err == nil {
		if user, _ := r.Moves.Customer(m.Mailbox); !covered || user != m.User {
			err = mail.Failf(mail.Conflict, `it lacks the mailbox %s that the source has; if that user still needs the mail, run "bsmtpd backup restore --account %[1]s --repo REPOSITORY" there; otherwise run "bsmtpd queue remove --queue %s" at the source`, m.Mailbox, m.Key.Queue)
		}
	}
	switch {
	case covered || err != nil:
		return m.Key.Queue, err
	case m.Key.Queue.IsQuarantine():
		return spool.QuarantineQueue(ref.Login), nil
	}
	return spool.MailboxQueue(ref.Login), nil
}

// isFull reports whether an account or user mailbox has no quota left. It returns mail.NotFound if the account is gone.
func (r *Receiver) isFull(login mail.Login) (bool, error) {
	a, err := r.Directory.Account(login)
	if err != nil || a == nil {
		return false, cmp.Or(err, move.ErrNoAccount(login))
	}
	limit := r.Limits().QuotaOf(a)
	if state, err := r.Directory.MoveState(login); err != nil || state == directory.MovedAway { // it has moved on
		room, roomErr := r.Moves.HasRoom(login, limit)
		return !room, cmp.Or(err, roomErr)
	}
	usage, err := r.Quota.Usage(login)
	if err != nil || usage.Bytes < limit {
		return false, err
	}
	// Returned mail must not crowd out other mail. It has a ceiling, because a forward at the source cannot be paused.
	returned, err := r.Quota.ReturnedBytes(login)
	return usage.Bytes-min(returned, limit) >= limit, err
}

func (r *Receiver) store(ctx context.Context, in *move.Incoming, m *move.Message, src io.Reader) error {
	queue, err := r.queueFor(in.Ref, m)
	if err = cmp.Or(err, r.Admit()); err != nil {
		return err
	}
	body, release, err := r.buffer(src, m.BodyBytes)
	if err != nil {
		return err
	}
	defer release()
	if m.Resent {
		d, err := digestOf(m.Envelope.To, m.PrependHeaders, io.NewSectionReader(body, 0, m.BodyBytes))
		if err != nil || r.present.get(inventoryKey{in.ID, in.Changed, queue}).contains(r.Spool, queue, m.BodyBytes, d) {
			return err
		}
	}
	envelope, decision := m.Envelope, m.Decision
	envelope.To, decision.Verdict = nil, min(decision.Verdict, history.Tag) // the queue says whether this copy is quarantined
	decision.HasFingerprint = len(m.Fingerprint) > 0
	msg := spool.EnqueueFiltered{
		Enqueue: spool.Enqueue{Envelope: envelope, Targets: []spool.Target{{Queue: queue, To: m.Envelope.To}}, Size: m.BodyBytes},
		Copies:  []spool.Copy{{PrependHeaders: m.PrependHeaders, SkipBytes: m.SkipBytes, Expires: m.Expires, QuarantineLimit: math.MaxInt64}},
	}
	_, _, from := mimeparse.ReadIdentityAndFrom(io.NewSectionReader(body, 0, m.BodyBytes), true)
	headers := history.NewHeaders(m.Headers.MessageID, m.Headers.Subject, from)
	arrival := history.Arrival{Client: m.Client, Helo: m.Helo, Decisions: []history.Decision{decision}, Headers: headers}
	arrival.Fingerprint = m.Fingerprint
	switch out, err := r.Store(ctx, &move.Receipt{Ref: in.Ref, Key: m.Key}, msg, arrival, body); {
	case mail.KindOf(err) == mail.Exists:
		return nil
	case err == nil && out.ID == 0: // the source deletes every message that is confirmed
		return mail.Fail(mail.Limit, "the destination has not queued the message")
	default:
		return err
	}
}

// buffer reads a body of size bytes, so that the rules and the mirror can read it again.
func (r *Receiver) buffer(src io.Reader, size int64) (body *io.SectionReader, release func(), err error) {
	if size <= maxMemoryBytes {
		data := make([]byte, size)
		if _, err := io.ReadFull(src, data); err != nil {
			return nil, nil, fmt.Errorf("receive the message: %w", err)
		}
		return io.NewSectionReader(bytes.NewReader(data), 0, size), func() {}, nil
	}
	r.cleanTemp.Do(r.removeTempFiles)
	name := r.FS.PathJoin(r.TempDir, tempPrefix+strconv.FormatUint(r.tempSeq.Add(1), 10))
	var f vfs.File
	if err = r.FS.MkdirAll(r.TempDir, 0o700); err == nil {
		f, err = r.FS.Create(name, vfs.WriteCategoryUnspecified)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("create temporary message file: %w", err)
	}
	if _, err := io.CopyN(f, src, size); err != nil {
		return nil, nil, errors.Join(fmt.Errorf("receive the message: %w", err), f.Close(), r.FS.Remove(name))
	}
	return io.NewSectionReader(f, 0, size), func() { f.Close(); r.FS.Remove(name) }, nil
}

// removeTempFiles removes the files that a crash has left. It ignores errors, which only waste space.
func (r *Receiver) removeTempFiles() {
	names, _ := r.FS.List(r.TempDir)
	for _, name := range names {
		if strings.HasPrefix(name, tempPrefix) {
			r.FS.Remove(r.FS.PathJoin(r.TempDir, name))
		}
	}
}
