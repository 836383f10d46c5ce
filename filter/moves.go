package filter

import (
	"cmp"
	"context"
	"slices"
	"time"

	"bsmtpd/filter/classifier"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/votes"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// Limits on training by moves.
const (
	maxTrainedPerMove  = 100                    // messages that one move labels
	maxExaminedPerMove = 1000                   // messages whose training one move can undo
	maxPendingMoves    = 256                    // per node; further moves do not train
	moveWait           = 500 * time.Millisecond // how long a move waits for its training
	moveTimeout        = 20 * time.Second       // for reading the messages of one move
	movedPerCommand    = min(32, learned.MaxTokenBatch/classifier.MaxFingerprintTokens)
)

// junkMove is a move into or out of Junk that awaits training.
type junkMove struct {
	login   mail.Login
	folder  folders.FolderID
	spam    bool
	labeled int             // how many of the entries may get a label; for the rest, the move can only undo training
	entries []folders.Entry // in folder, newest first
	done    chan struct{}
}

// TrainMoved trains a mailbox on messages that its user has moved into Junk (spam) or out of it, and votes on them. uids
// are their new UIDs in folder, in ascending order. If undoOnly is set, it only removes the opposite label. It does
// nothing for an unfiltered account.
//
// Training is best effort. TrainMoved waits for it up to moveWait, so that it usually precedes the user's next action.
func (f *Filter) TrainMoved(ctx context.Context, login mail.Login, folder folders.FolderID, uids []folders.UID, spam, undoOnly bool) {
	if a, err := f.deps.Directory.Account(login); err != nil || a == nil || !a.Filtered {
		return
	}
	move := junkMove{login: login, folder: folder, spam: spam, labeled: maxTrainedPerMove, done: make(chan struct{})}
	if undoOnly {
		if move.labeled = 0; !f.hasTrainingToUndo(login) {
			return
		}
	}
	for _, uid := range slices.Backward(uids[max(0, len(uids)-maxExaminedPerMove):]) {
		if e, ok, _ := f.deps.Folders.Entry(login, folder, uid); ok {
			move.entries = append(move.entries, folders.Entry{UID: uid, ID: e.ID})
		}
	}
	select {
	case f.junkMoves <- move:
	default:
		f.recorder.metrics.dropped.Inc()
		return
	}
	ctx, cancel := context.WithTimeout(ctx, moveWait)
	defer cancel()
	select {
	case <-move.done:
	case <-ctx.Done():
	}
}

// processMoves trains on this node's moves, in order, until ctx is done.
func (f *Filter) processMoves(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case move := <-f.junkMoves:
			if err := f.learnMove(ctx, move); err != nil && ctx.Err() == nil {
				f.deps.Log.Warn("cannot train the filter on moved messages", "account", move.login, "error", err)
			}
			close(move.done)
		}
	}
}

// learnMove replicates the training and the votes for a move. It does not retry, because a command that timed out may
// still be applied, and repeating an undo would train the message.
func (f *Filter) learnMove(ctx context.Context, move junkMove) error {
	defer func() {
		if p := recover(); p != nil {
			f.logPanic(movesStage, p)
		}
	}()
	moved, readErr := f.readMoved(ctx, move)
	messages := f.movedSamples(move, moved)
	if limit, _ := f.deps.Learned.MoveLimit(move.login, move.spam); limit != "" && move.labeled > 0 && len(messages) > 0 {
		f.metrics.movesAtLimit.WithLabelValues(limit).Inc()
		f.deps.Log.Warn("training by moves is full; new messages are not trained until older ones expire", "account", move.login, "limit", limit, "spam", move.spam)
	}
	for batch := range slices.Chunk(messages, movedPerCommand) {
		ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
		err := command.Do(ctx, f.deps.Proposer, learned.LearnMoves{Login: move.login, Folder: move.folder, Spam: move.spam, Messages: batch})
		if cancel(); err != nil {
			return err
		}
	}
	return cmp.Or(readErr, f.voteOnMoved(ctx, move, moved))
}

// movedMessage is what training and votes need of a moved message.
type movedMessage struct {
	entry       folders.Entry
	undoOnly    bool     // the move does not label it
	tokens      []uint64 // of its classifier.Fingerprint
	fingerprint []byte   // see reportableFingerprint
	calledSpam  bool     // the filter tagged or quarantined it as spam
}

// movedSamples returns the messages of a move that change the mailbox's training.
func (f *Filter) movedSamples(move junkMove, moved []movedMessage) (messages []learned.MovedMessage) {
	trained, seen := f.recorder.mailboxTraining(move.login), map[uint64]bool{}
	for _, m := range moved {
		_, marker := learned.MailboxTokens(m.tokens)
		if seen[marker] { // a second copy would turn an undo into training
			continue
		}
		seen[marker] = true
		switch {
		case !m.undoOnly:
			messages = append(messages, learned.MovedMessage{UID: m.entry.UID, Tokens: m.tokens})
		case trained != nil && hasOppositeLabel(trained.count(marker), move.spam):
			messages = append(messages, learned.MovedMessage{Tokens: m.tokens})
		}
	}
	return messages
}

func hasOppositeLabel(c classifier.Count, spam bool) bool {
	if spam {
		return c.Ham > 0
	}
	return c.Spam > 0
}

// readMoved returns the messages of a move that can be used for training. After an error it returns those read so far.
func (f *Filter) readMoved(ctx context.Context, move junkMove) (messages []movedMessage, err error) {
	ctx, cancel := context.WithTimeout(ctx, moveTimeout)
	defer cancel()
	entries := move.entries
	if !f.hasTrainingToUndo(move.login) {
		entries = entries[:min(len(entries), move.labeled)]
	}
	for i, e := range entries {
		if ctx.Err() != nil {
			break
		}
		m, err := f.readStored(spool.Item{Queue: spool.MailboxQueue(move.login), ID: e.ID})
		isUnusable := slices.Contains([]mail.Kind{mail.Invalid, mail.NotFound, mail.Broken}, mail.KindOf(err))
		if err != nil && !isUnusable {
			return messages, err
		}
		if m != nil {
			m.entry = e
			m.undoOnly = i >= move.labeled
			messages = append(messages, *m)
		}
	}
	return messages, ctx.Err()
}

// hasTrainingToUndo reports whether a mailbox has training by moves, or votes, which last longer.
func (f *Filter) hasTrainingToUndo(login mail.Login) bool {
	if f.recorder.mailboxTraining(login) != nil {
		return true
	}
	return slices.ContainsFunc(f.votesOfCustomer(login), func(v votes.Vote) bool { return v.Login == login })
}

// readStored reads a message as it was received, without the subject prefix of tagged mail. It returns nil if the
// message is gone, or was quarantined for a virus or an attachment, which says nothing about its text.
func (f *Filter) readStored(item spool.Item) (*movedMessage, error) {
	m, ok, err := f.deps.Spool.Message(item.Queue, item.ID)
	if err != nil || !ok {
		return nil, err
	}
	summary, _, _, _ := policy.CutSummary(m.PrependHeaders)
	if summary.Category == policy.CategoryVirus || summary.Category == policy.CategoryFile {
		return nil, nil
	}
	body, err := f.deps.Spool.OpenBody(m.Body)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	view, err := f.summarize(body, mimeparse.Primary)
	if err != nil {
		return nil, err
	}
	if _, err := trainingTokens(&view); err != nil {
		return nil, err
	}
	return &movedMessage{
		tokens:      classifier.NewFingerprint(&view).Tokens,
		fingerprint: reportableFingerprint(&view),
		calledSpam:  summary.HasSpamVerdict(),
	}, nil
}
