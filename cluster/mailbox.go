package cluster

import (
	"context"
	"fmt"
	"io"

	"bsmtpd/cluster/machine"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// The commands of customers who collect their mail. While a member is older they are refused.

// Folders reads customers' folders, as applied here.
func (n *store) Folders() folders.Reader { return folders.Reader{R: n.db} }

// SortMail takes the next step by which an account's folders come to show its mail.
func (n *Node) SortMail(ctx context.Context, c folders.Sort) (done bool, err error) {
	c.Cluster = n.Identity().Cluster
	return propose[bool](ctx, &n.proposer, c, nil)
}

// LeapUIDs moves the numbers of all folders ahead if the rows are from a backup or a rescue. It is for
// the start, before mail is taken. While a member is older no folder gets mail, and SortMail sees to it.
func (n *Node) LeapUIDs(ctx context.Context) error {
	c := folders.Restored{Cluster: n.Identity().Cluster}
	foreign, err := n.Folders().Foreign(c.Cluster)
	if err == nil && foreign && n.all(c) {
		_, err = propose[machine.None](ctx, &n.proposer, c, nil)
	}
	return err
}

// ArrangeFolders changes which folders an account has.
func (n *proposer) ArrangeFolders(ctx context.Context, c folders.Arrange) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// FlagMail changes the marks of messages.
func (n *proposer) FlagMail(ctx context.Context, c folders.Flag) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// DeleteMail throws messages of a folder away.
func (n *proposer) DeleteMail(ctx context.Context, c folders.Delete) (folders.Done, error) {
	if !n.all(c) { // an older member cannot keep deleted mail
		c.KeepLimit = 0
	}
	return propose[folders.Done](ctx, n, c, nil)
}

// TransferMail copies or moves messages to another folder.
func (n *proposer) TransferMail(ctx context.Context, c folders.Transfer) (folders.Done, error) {
	return propose[folders.Done](ctx, n, c, nil)
}

// AppendMail puts a message into a folder, whose text is read from body, exactly c.Size bytes.
func (n *proposer) AppendMail(ctx context.Context, c folders.Append, body io.Reader) (_ folders.UID, err error) {
	var whole []byte
	if c.Size > spool.ChunkBytes {
		if c.Staged, err = n.stage(ctx, c.Size, body); err != nil {
			return 0, err
		}
	} else {
		whole = make([]byte, c.Size)
		if _, err := io.ReadFull(body, whole); err != nil {
			return 0, fmt.Errorf("read the message: %w", err)
		}
	}
	return propose[folders.UID](ctx, n, c, whole)
}

// ReturnMail takes away what the client keeps, and the rest out of its hands.
func (n *proposer) ReturnMail(ctx context.Context, c folders.Return) (taken int, err error) {
	if !n.all(c) { // an older member cannot keep deleted mail
		c.KeepLimit = 0
	}
	return propose[int](ctx, n, c, nil)
}
