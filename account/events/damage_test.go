package events

import "testing"

func TestAReaderGetsAGapForEventsLostToDiskDamage(t *testing.T) {
	fx := newFixture(t)
	fx.apply(SetEnabled{Login: "anna", Enabled: true})
	fx.publish("a", "b", "c", "d", "e")
	for _, number := range []uint64{2, 3, 5} {
		fx.must(nil, fx.tx.Delete(key(eventPrefix, "anna", number)))
	}
	if p, err := fx.Read(fx.feed(), Position{Number: 1, At: fx.now - 4e6}, nil, 2); err != nil || p.Next.Number != 3 {
		t.Fatalf("the reader does not get past the lost events: %+v, %v", p, err)
	}
	pos := fx.wantEvents(Position{}, "a (dropped 2) d (dropped 1)")
	fx.publish("f")
	fx.wantEvents(pos, "f")
}
