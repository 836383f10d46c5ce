package partial

import (
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// makeRemote records the small bodies of a queue as uploaded to a store that the node cannot reach.
func (f *fixture) makeRemote(q spool.QueueName) body.PackNumber {
	f.do(body.SetObjectStore{New: body.ObjectStore{Mode: body.StoreOn, ID: "store"}})
	var begin body.BeginPack
	var commit body.CommitPack
	for _, m := range f.messages(q) {
		begin.Chunks = append(begin.Chunks, body.ChunkID{Body: m.Body})
		commit.Chunks = append(commit.Chunks, body.RemoteChunk{Body: m.Body, Offset: uint32(commit.Size), Size: 1, Len: uint32(m.BodySize())})
		commit.Size++
	}
	commit.Pack = propose(f, begin)
	propose(f, commit)
	return commit.Pack
}

func TestUnreadableRemoteMailIsNotRestoredAgain(t *testing.T) {
	f := newFixture(t)
	f.fill("INBOX", 3, 1000)
	b := f.backup()
	f.expunge("INBOX", 1)
	f.restore(b, Request{}, 1, 2) // the restored message has a new ID, so only its body identifies it
	second := f.backup()
	pack := f.makeRemote(mailboxQueue)

	f.restore(second, Request{}, 0, 3)
	f.do(body.MarkPackDamaged{Pack: pack, Reason: "missing"})
	f.wantNotes(f.restore(second, Request{}, 0, 3), "3 of the messages that are present are in damaged objects")

	_, err := f.tryRestore(b, Request{})
	if f.wantError(err, mail.Unavailable, "object store"); len(f.messages(mailboxQueue)) != 3 {
		t.Error("the restore has duplicated a message")
	}
}
