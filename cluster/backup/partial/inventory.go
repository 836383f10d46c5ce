package partial

import (
	"cmp"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// maxMemoryBytes limits the memory for the records of one account, in the backup and in the cluster together.
// Nothing is written to disk, so a restore needs no scratch space and leaves nothing behind.
const maxMemoryBytes = 512 << 20

// Estimates of the memory that the parts of an inventory need, apart from their strings.
const (
	messageOverhead   = 260
	copyOverhead      = 200 // including its share of the comparison's maps
	recipientOverhead = 100
)

// memoryBudget is what is left of the memory limit, in bytes.
type memoryBudget int64

func (b *memoryBudget) use(bytes int) error {
	if *b -= memoryBudget(bytes); *b < 0 {
		return mail.Failf(mail.Limit, "the account has too many messages for one pass; select one folder at a time, "+
			"or restore the whole backup to a new data directory and export the mailbox from there")
	}
	return nil
}

// mailCopy is one recipient's copy of a message, which is what a folder shows.
type mailCopy struct {
	msg      *spool.Message // without recipients and PrependHeaders, unless one of its copies is selected
	bodySize int64
	to       mail.Address
	folder   *folders.Folder
	entry    folders.Entry // has only AutoFiled if the account does not use folders

	selected bool
	match    *mailCopy // the same copy in the other inventory; nil if there is none
}

// date returns the internal date of the copy.
func (c *mailCopy) date() mail.Time {
	if c.entry.Date != 0 {
		return c.entry.Date
	}
	return c.msg.Arrived
}

// inventory is the folders and mail of an account, in a backup or in the cluster.
type inventory struct {
	state   kv.Reader
	account *directory.Account
	budget  *memoryBudget

	hasFolders bool              // the account has folder records
	folders    []*folders.Folder // oldest first, followed by the quarantine and the outbound mail, whose ID is 0
	byID       map[folders.FolderID]*folders.Folder
	junk       *folders.Folder // the folder of tagged spam that has no entry; its ID is 0 unless hasFolders
	subscribed []string
	copies     []*mailCopy // those of one message are adjacent
}

// newInventory reads the folders of an account.
func newInventory(state kv.Reader, account *directory.Account, budget *memoryBudget) (*inventory, error) {
	inv := &inventory{state: state, account: account, budget: budget, byID: map[folders.FolderID]*folders.Folder{}}
	r, all := folders.Reader{R: state}, []folders.Folder(nil)
	mb, err := r.Mailbox(account.Login)
	if err == nil && mb.AccountCreated == account.Created { // otherwise they are left over from another customer
		all, err = r.Folders(account.Login)
		inv.subscribed = mb.Subscribed
	}
	if err != nil && !mail.IsUndecodable(err) {
		return nil, err
	}
	if inv.hasFolders = len(all) >= 2 && all[0].ID == folders.Inbox && all[1].ID == folders.Waiting; !inv.hasFolders {
		all = []folders.Folder{{ID: folders.Inbox, Name: folders.InboxName}, {ID: folders.Waiting, Name: folders.WaitingName}}
	}
	for i := range all {
		inv.folders, inv.byID[all[i].ID] = append(inv.folders, &all[i]), &all[i]
	}
	if !inv.hasFolders {
		inv.junk = &folders.Folder{Name: string(folders.Junk)}
		inv.folders = append(inv.folders, inv.junk)
	} else if f := folders.ResolveJunk(slices.Clone(all)); f != nil {
		inv.junk = inv.byID[f.ID]
	}
	inv.folders = append(inv.folders, &folders.Folder{Name: QuarantineName}, &folders.Folder{Name: OutboundName})
	return inv, nil
}

// defaultFolder returns the folder of a copy that has no entry.
func (inv *inventory) defaultFolder(q spool.QueueName) *folders.Folder {
	switch {
	case q.IsMailbox():
		return inv.byID[folders.Inbox]
	case q.IsAccount():
		return inv.byID[folders.Waiting]
	case q.IsQuarantine():
		return inv.folders[len(inv.folders)-2]
	}
	return inv.folders[len(inv.folders)-1]
}

// add adds the copies of a message, and marks those for which isSelected returns true.
func (inv *inventory) add(msg spool.Message, isSelected func(*mailCopy) bool) (err error) {
	var locations []folders.Location
	if inv.hasFolders && msg.Queue.IsFetchable() {
		if locations, err = (folders.Reader{R: inv.state}).Locations(spool.Item{Queue: msg.Queue, ID: msg.ID}); err != nil {
			return err
		}
	}
	size, selected, seen := messageOverhead+len(msg.From), false, map[mail.Address]bool{}
	for _, to := range msg.To {
		if seen[to.Address] {
			continue
		}
		c := &mailCopy{msg: &msg, bodySize: msg.BodySize(), to: to.Address, folder: inv.defaultFolder(msg.Queue)}
		if i := slices.IndexFunc(locations, func(l folders.Location) bool { return l.Entry.To == c.to }); i >= 0 {
			if c.entry = locations[i].Entry; inv.byID[locations[i].Folder] != nil {
				c.folder = inv.byID[locations[i].Folder]
			}
		} else if msg.Queue.IsMailbox() && msg.IsJunk() {
			c.folder, c.entry.AutoFiled = cmp.Or(inv.junk, c.folder), true
		}
		c.selected, seen[c.to] = isSelected(c), true
		inv.copies, selected, size = append(inv.copies, c), selected || c.selected, size+copyOverhead+2*len(c.to)
	}
	if !selected {
		msg.To, msg.PrependHeaders = nil, ""
	}
	return inv.budget.use(size + len(msg.PrependHeaders) + len(msg.To)*recipientOverhead)
}

// addStoredMail adds the account's mail in the cluster. It reads the queues in the order in which mail moves through
// them, so that it misses no message that is being moved.
func (inv *inventory) addStoredMail() error {
	login := inv.account.Login
	for _, first := range []spool.QueueName{spool.QuarantineQueue(login), spool.AccountQueue(login), spool.MailboxQueue(login), spool.OutboundQueue("")} {
		var err error
		for msg := range (spool.Reader{R: inv.state}).AllMessages(spool.Item{Queue: first}, &err) {
			if msg.Queue != first && !(first.IsOutbound() && msg.Queue.IsOutbound()) {
				break
			}
			if !msg.BelongsTo(login) {
				continue
			}
			if err := inv.add(msg, func(*mailCopy) bool { return false }); err != nil {
				return err
			}
		}
		if err != nil && !mail.IsUndecodable(err) { // a damaged message counts as missing
			return err
		}
	}
	return nil
}

// selectedMessages returns the selected copies, grouped by message.
func (inv *inventory) selectedMessages() (messages [][]*mailCopy) {
	for _, c := range inv.copies {
		switch last := len(messages) - 1; {
		case !c.selected:
		case last >= 0 && messages[last][0].msg == c.msg:
			messages[last] = append(messages[last], c)
		default:
			messages = append(messages, []*mailCopy{c})
		}
	}
	return messages
}
