package fulldisk

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

func TestWatermarksNameWhatIsShort(t *testing.T) {
	c := Thresholds{SoftBytes: 1000, HardBytes: 100, SoftInodes: 20, HardInodes: 5}
	for _, tt := range []struct {
		bytes, inodes, total uint64
		want                 Level
		reason               string
	}{
		{5000, 100, 1000, OK, ""},
		{1000, 100, 1000, OK, ""},
		{999, 100, 1000, Low, "999B free"},
		{99, 100, 1000, Critical, "99B free"},
		{5000, 19, 1000, Low, "19 inodes free"},
		{5000, 4, 1000, Critical, "4 inodes free"},
		{5000, 0, 0, OK, ""}, // btrfs and others count no inodes
		{999, 4, 1000, Critical, "4 inodes"},
	} {
		got, reason := levelOf(c, vfs.DiskUsage{AvailBytes: tt.bytes, TotalBytes: 1 << 20}, tt.inodes, tt.total)
		if got != tt.want || !strings.Contains(reason, tt.reason) {
			t.Errorf("%d bytes, %d inodes: %s %q, want %s %q", tt.bytes, tt.inodes, levelNames[got], reason, levelNames[tt.want], tt.reason)
		}
	}
}

// ramfs reports 0 of 0 bytes free.
func TestAFileSystemWithoutASizeIsNotFull(t *testing.T) {
	c := Thresholds{SoftBytes: 1000, HardBytes: 100, SoftInodes: 20, HardInodes: 5}
	if got, reason := levelOf(c, vfs.DiskUsage{}, 0, 0); got != OK {
		t.Errorf("%s %q", levelNames[got], reason)
	}
}

func TestMailIsRefusedWhileSpaceIsShortAndTakenAgainAfter(t *testing.T) {
	mem := vfs.NewMem()
	var changes []Level
	s := NewMonitor(host.MemFS(mem), "/", Thresholds{SoftBytes: 1000, HardBytes: 100}, slog.New(slog.DiscardHandler),
		metric.New(), Hooks{OnChange: func(r Level) { changes = append(changes, r) }})
	for _, step := range []struct {
		free uint64
		want mail.Kind
	}{{5000, mail.Other}, {500, mail.LowSpace}, {50, mail.Unavailable}, {2000, mail.Other}} {
		mem.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: step.free, TotalBytes: 10_000})
		s.Check()
		if err := s.Admit(); mail.KindOf(err) != step.want || (err == nil) != (step.want == mail.Other) {
			t.Errorf("with %d bytes free: %v, want kind %s", step.free, err, step.want)
		}
	}
	if len(changes) != 3 {
		t.Errorf("reported changes %v, want low, out, enough", changes)
	}
}
