package events

import "testing"

func TestAReaderGetsAGapForEventsLostToDiskDamage(t *testing.T) {
	b := newBook(t)
	b.do(Switch{Login: "anna", On: true})
	b.tell("a", "b", "c", "d", "e")
	for _, number := range []uint64{2, 3, 5} {
		b.must(nil, b.tx.Delete(key(eventRows, "anna", number)))
	}
	if p, err := b.Read(b.feed(), Place{Number: 1, At: b.now - 4e6}, nil, 2); err != nil || p.Next.Number != 3 {
		t.Fatalf("the reader does not get past the lost events: %+v, %v", p, err)
	}
	at := b.want(Place{}, "a (dropped 2) d (dropped 1)")
	b.tell("f")
	b.want(at, "f")
}
