package partial

import (
	"cmp"
	"context"
	"io"
	"slices"

	"bsmtpd/cluster/backup/repository"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// maxListedRecipients limits MessageSummary.To.
const maxListedRecipients = 20

// ListRequest selects what to list of an account in a backup.
type ListRequest struct {
	Login  mail.Login // as in Request
	Folder string     // as in Request
	After  mail.ID    // list only messages with a higher ID
	Limit  int        // of messages, up to MaxListed; 0 lists only the folders
}

// Listing is the folders and some messages of an account in a backup.
type Listing struct {
	Login    mail.Login
	Created  mail.Time // of the account
	Folders  []FolderSummary
	Messages []MessageSummary // by ID
	More     bool             // further messages follow the last one
}

// FolderSummary is a folder and the size of its mail.
type FolderSummary struct {
	Name string
	Count
}

// MessageSummary is a message in one queue.
type MessageSummary struct {
	ID      mail.ID
	Queue   spool.QueueName
	Folder  string // of the first recipient's copy
	Date    mail.Time
	From    mail.Address // the envelope sender; empty for an uploaded message
	To      []mail.Address
	Size    int64
	Subject string // empty if the message is damaged
}

// List lists an account's folders and messages in a backup.
func (r *Restorer) List(ctx context.Context, b *repository.Reader, req ListRequest) (Listing, error) {
	if req.Limit < 0 || req.Limit > MaxListed {
		return Listing{}, mail.Failf(mail.Invalid, "cannot list %d messages at once; use 0 to %d", req.Limit, MaxListed)
	}
	if err := r.listing.acquire(ctx); err != nil {
		return Listing{}, err
	}
	defer r.listing.release()
	budget := memoryBudget(r.memoryLimit)
	login, err := resolveLogin(ctx, b, req.Login)
	if err != nil {
		return Listing{}, err
	}
	e, err := readExtract(ctx, b, selection{login: login, folder: req.Folder}, req.Limit > 0, &budget)
	if err != nil {
		return Listing{}, err
	}
	out := Listing{Login: login, Created: e.account.Created, Folders: e.summarizeFolders()}
	messages := slices.DeleteFunc(e.selectedMessages(), func(copies []*mailCopy) bool { return copies[0].msg.ID <= req.After })
	slices.SortStableFunc(messages, func(a, b []*mailCopy) int { return cmp.Compare(a[0].msg.ID, b[0].msg.ID) })
	end := min(req.Limit, len(messages))
	for end < len(messages) && messages[end][0].msg.ID == messages[end-1][0].msg.ID { // the next page starts after this ID
		end++
	}
	messages, out.More = messages[:end], end < len(messages)
	bodies, err := locateBodies(ctx, b, slices.Concat(messages...))
	if err != nil {
		return Listing{}, err
	}
	err = readInOrder(ctx, messages, bodies.subject, func(copies []*mailCopy, subject string, err error) error {
		if err != nil && !isUnreadable(err) {
			return err
		}
		out.Messages = append(out.Messages, summarize(copies, subject))
		return nil
	})
	return out, err
}

func (e *extract) summarizeFolders() (out []FolderSummary) {
	counts := map[*folders.Folder]Count{}
	for _, c := range e.copies {
		count := counts[c.folder]
		count.add(c.msg.Size)
		counts[c.folder] = count
	}
	for _, f := range e.folders {
		if e.selectedFolders[f] && (f.ID != 0 || counts[f].Messages > 0) {
			out = append(out, FolderSummary{f.Name, counts[f]})
		}
	}
	return out
}

func (b backupBodies) subject(ctx context.Context, copies []*mailCopy) (string, error) {
	body, err := b.open(ctx, copies[0])
	if err != nil {
		return "", err
	}
	source := &errorRecorder{r: io.LimitReader(body, spool.ChunkBytes)}
	_, subject := mimeparse.ReadIdentity(source, true)
	return subject, source.err
}

func summarize(copies []*mailCopy, subject string) MessageSummary {
	first := copies[0]
	s := MessageSummary{ID: first.msg.ID, Queue: first.msg.Queue, Folder: first.folder.Name, Date: first.date(), From: first.msg.From, Size: first.msg.Size, Subject: subject}
	for _, c := range copies {
		if !folders.IsPlaceholder(c.to) && len(s.To) < maxListedRecipients {
			s.To = append(s.To, c.to)
		}
	}
	return s
}
