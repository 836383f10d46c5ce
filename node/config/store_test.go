package config

import (
	"testing"

	"bsmtpd/mail"
)

func TestStoreSizesFollowTheMemory(t *testing.T) {
	for _, tc := range []struct {
		memory    mail.Size
		set, want Store
	}{
		{0, Store{}, Store{64 << 20, 8 << 20}},
		{128 << 20, Store{}, Store{16 << 20, 4 << 20}},
		{1 << 30, Store{}, Store{64 << 20, 8 << 20}},
		{1 << 40, Store{}, Store{128 << 20, 32 << 20}},
		{128 << 20, Store{CacheSize: 1 << 30}, Store{1 << 30, 4 << 20}},
		{1 << 40, Store{MemtableSize: 1 << 20}, Store{128 << 20, 1 << 20}},
	} {
		if got := (Node{Store: tc.set}).StoreSizes(tc.memory); got != tc.want {
			t.Errorf("%v with %s: got %v, want %v", tc.set, tc.memory, got, tc.want)
		}
	}
	if got := (Node{LowSpace: LowSpace{HardBytes: minHardBytes}}).StoreSizes(1 << 40).MemtableSize; got != 16<<20 {
		t.Errorf("with the lowest free space reserve, a memtable has %s", got)
	}
}
