package mailbox

import (
	"testing"

	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

func TestMovedMessageKeepsItsUIDL(t *testing.T) {
	uidlOf := func(m spool.Message) string {
		l := newListing(folders.Copy{ID: m.ID, To: "jan@example.org"}, &m, nil, true)
		return l.UIDL()
	}
	before := uidlOf(spool.Message{ID: 7, Arrived: 1000})
	if after := uidlOf(spool.Message{ID: 900, Arrived: 1000, Origin: &spool.Origin{ID: 7}}); after != before {
		t.Errorf("the UIDL changed from %s to %s", before, after)
	}
	if other := uidlOf(spool.Message{ID: 7, Arrived: 1001}); other == before {
		t.Errorf("new mail with the moved message's first ID has its UIDL %s", other)
	}
}
