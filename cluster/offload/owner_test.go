package offload

import (
	"testing"
	"time"
)

func TestOldMarkerDoesNotMakeAnOutdatedCopyTheOwner(t *testing.T) {
	run(t, func(t *testing.T) {
		live, b := newEnabledFixture(t)
		items := live.send(1, 1000, "alice")
		time.Sleep(settle)
		var old storedObject
		b.with(func() { old = b.objects[markerName] })
		twin := newFixture(t, live.copyDisk(), readOnlyBucket{b, t})
		twin.deliver(items...)
		time.Sleep(2*leaseTime + time.Second)
		b.with(func() { b.objects[markerName] = old }) // a delayed write, or a store that fails over to a replica
		time.Sleep(leaseTime)
		twin.wantWarning("bsmtpd objects adopt")
		live.wantWarning("")
		live.checkMail()
	})
}

func TestOldMarkerDoesNotEndTheProtectionAfterAnAdoption(t *testing.T) {
	run(t, func(t *testing.T) {
		previous, b := newEnabledFixture(t)
		disk := previous.copyDisk()
		previous.send(1, 1000, "alice")
		time.Sleep(2 * renewInterval)
		previous.stop()
		var old storedObject
		b.with(func() { old = b.objects[markerName] })
		fx := newFixture(t, disk, b)
		fx.must(fx.Adopt(t.Context()))
		b.with(func() { b.objects[markerName] = old })
		time.Sleep(renewInterval + time.Second)
		fx.compactAndWait()
		if names, _ := b.packs(); len(names) != 1 {
			t.Errorf("the store holds %v, want the previous owner's pack", names)
		}
	})
}
