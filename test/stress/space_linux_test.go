package stress

import (
	"bufio"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/host"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// smallDisk is an in-memory file system that only the server and this test use. It is mounted in a private mount
// namespace and disappears with it.
type smallDisk struct {
	t       testing.TB
	dir     string   // path inside the namespace, for the server
	hostDir string   // path from this process
	nsenter []string // command prefix that runs a program in the namespace
}

func newSmallDisk(t testing.TB, options string) *smallDisk {
	t.Helper()
	return mountDisk(t, "tmpfs", options)
}

// mountDisk mounts an in-memory file system of the given type.
func mountDisk(t testing.TB, fsType, options string) *smallDisk {
	t.Helper()
	harness.NeedRoot(t, "it mounts a file system")
	harness.Need(t, "unshare", "util-linux")
	harness.Need(t, "nsenter", "util-linux")
	harness.Need(t, "mount", "mount")
	dir, err := os.MkdirTemp(harness.Scratch(), "disk")
	if err != nil {
		t.Fatal(err)
	}
	holder := exec.Command("unshare", "-m", "sh", "-c", `mount -t "$1" -o "$2" "$1" "$3" && echo mounted && exec cat`, "sh", fsType, options, dir)
	stdin, _ := holder.StdinPipe() // the holder exits when this process does
	out, _ := holder.StdoutPipe()
	if err := holder.Start(); err != nil {
		t.Skipf("no mount namespace: %v", err)
	}
	t.Cleanup(func() { stdin.Close(); holder.Wait() })
	if output, _ := bufio.NewReader(out).ReadString('\n'); output != "mounted\n" {
		t.Skip("a small file system cannot be mounted here")
	}
	pid := fmt.Sprint(holder.Process.Pid)
	return &smallDisk{t: t, dir: dir, hostDir: "/proc/" + pid + "/root" + dir, nsenter: []string{"nsenter", "-t", pid, "-m"}}
}

// newServer returns a server that keeps its data on d, with Raft log segments of 4 MiB. A small amount of mail must
// be enough to fill the disk, because throughput is low on a busy machine.
func (d *smallDisk) newServer(extra harness.Settings) *server {
	d.t.Helper()
	settings := harness.Settings{"node.raft.snapshot_bytes": "8MiB", "node.raft.retention_bytes": "32MiB", "node.store.memtable_size": "4MiB", "node.low_space.check_interval": "100ms", "node.raft.apply_timeout": "3s", "node.log.level": "warn"}
	settings["node.data_dir"] = filepath.Join(d.dir, "data")
	s := newServer(d.t, settings.With(extra))
	s.API = client.Socket(host.System().Net, filepath.Join(d.hostDir, "data", "admin.sock"))
	s.Wrap = d.nsenter
	return s
}

func (d *smallDisk) free() (bytes, inodes int64) {
	d.t.Helper()
	var st syscall.Statfs_t
	if err := syscall.Statfs(d.hostDir, &st); err != nil {
		d.t.Fatal(err)
	}
	return int64(st.Bavail) * st.Bsize, int64(st.Ffree)
}

// fillBytes fills the disk until only leave bytes are free.
func (d *smallDisk) fillBytes(leave int64) {
	d.t.Helper()
	f, err := os.OpenFile(filepath.Join(d.hostDir, "ballast"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		d.t.Fatal(err)
	}
	defer f.Close()
	end, _ := f.Seek(0, 2)
	free, _ := d.free()
	if free > leave {
		if err := syscall.Fallocate(int(f.Fd()), 0, end, free-leave); err != nil && err != syscall.ENOSPC {
			d.t.Fatal(err)
		}
	}
}

// fillInodes creates files until only about leave inodes are free.
func (d *smallDisk) fillInodes(leave int64) {
	d.t.Helper()
	os.MkdirAll(filepath.Join(d.hostDir, "clutter"), 0o700)
	_, free := d.free()
	for i := range max(0, free-leave-1) {
		if os.WriteFile(filepath.Join(d.hostDir, "clutter", fmt.Sprint(i)), nil, 0o600) != nil {
			return
		}
	}
}

// grow enlarges the disk, as an operator would if mail had filled it.
func (d *smallDisk) grow(size string) {
	d.t.Helper()
	argv := append(d.nsenter[1:len(d.nsenter):len(d.nsenter)], "mount", "-o", "remount,size="+size, d.dir)
	if out, err := exec.Command(d.nsenter[0], argv...).CombinedOutput(); err != nil {
		d.t.Fatalf("the disk does not grow: %v %s", err, out)
	}
}

// clear undoes fillBytes and fillInodes.
func (d *smallDisk) clear() {
	os.Remove(filepath.Join(d.hostDir, "ballast"))
	os.RemoveAll(filepath.Join(d.hostDir, "clutter"))
}

// waitWhileAccepting waits for a condition that depends on mail filling the disk. Unlike harness.Until, it
// tolerates slow progress, and times out only if no more mail is accepted.
func waitWhileAccepting(t testing.TB, ledger *harness.Ledger, what string, cond func() bool) {
	t.Helper()
	for lastProgress, acked := time.Now(), ledger.Acked(); !cond(); time.Sleep(20 * time.Millisecond) {
		if n := ledger.Acked(); n != acked {
			lastProgress, acked = time.Now(), n
		}
		if time.Since(lastProgress) > harness.Timeout {
			t.Fatalf("for %s no mail was taken in, and not yet: %s; %v", harness.Timeout, what, ledger.Replies())
		}
	}
}

// The disk fills up to the low-space limits, first with mail and then with unrelated files.
func TestAFullDiskRefusesMailAndRecovers(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	d := newSmallDisk(t, "size=380m")
	s := d.newServer(harness.Settings{"node.low_space.soft_bytes": "336MiB", "node.low_space.hard_bytes": "128MiB"})
	s.Expected = append(s.Expected, "low disk space")
	s.Start()
	ledger := harness.NewLedger()
	customers := newCustomers(t, s, ledger, 4)
	load := &harness.Load{Ledger: ledger, Addrs: []string{s.SMTP()}, NewRand: harness.Rand, Accounts: len(customers), Size: func(r *rand.Rand) int { return harness.RandomMessageSize(r) * 2 }}
	load.Start(6)
	waitWhileAccepting(t, ledger, "mail is refused because it has filled the disk", func() bool { return ledger.ReplyCount("452 4.3.1") > 20 })
	free, _ := d.free()
	t.Logf("full with %d messages; %d MiB are left", ledger.Acked(), free>>20)
	for _, c := range customers {
		startCustomer(t, c)
	}
	waitForMoreAcks(t, ledger, 100, "after the queues have drained") // without operator action
	before := ledger.ReplyCount("452 4.3.1")
	harness.Until(t, "mail is refused again", func() bool {
		d.fillBytes(160 << 20) // repeated, because log compaction frees space
		return ledger.ReplyCount("452 4.3.1") > before+20
	})
	s.Kill()
	s.Start()
	load.Stop()
	harness.Drain(t, func() {}, s.Server) // no explicit retries; the load is stopped because each delivery frees space for more mail
	d.clear()
	load.Start(6)
	waitForMoreAcks(t, ledger, 100, "when there is free space again")

	d.fillBytes(8 << 20)
	before = ledger.ReplyCount("421 4.3.2")
	harness.Until(t, "the node does nothing below the hard mark", func() bool {
		d.fillBytes(100 << 20) // repeated, because log compaction frees space
		return ledger.ReplyCount("421 4.3.2") > before+5
	})
	s.Kill()
	s.Start()
	d.clear()
	waitForMoreAcks(t, ledger, 100, "when there is free space again")
	load.Stop()
	s.drain()
	s.Stop()
	audit(t, ledger, s)
}

// Without low-space limits, the Raft log and the state store run into a full disk and wait for space. A start on
// the full disk may fail, and is retried.
func TestCompletelyFullDiskLosesNothing(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	d := newSmallDisk(t, "size=200m")
	s := d.newServer(nil)
	s.diskFull = true
	s.Expected = append(s.Expected, "") // tolerate all logged errors
	s.Start()
	ledger, r := harness.NewLedger(), harness.Rand(5)
	customers := newCustomers(t, s, ledger, 4)
	load := &harness.Load{Ledger: ledger, Addrs: []string{s.SMTP()}, NewRand: harness.Rand, Accounts: len(customers), Size: harness.RandomMessageSize, Pause: func(r *rand.Rand) int { return r.IntN(20) }}
	load.Start(6)
	stop := s.supervise()
	short := []int{0, 1, 4} // one round of each kind
	for _, round := range tier.Pick(short, short, []int{0, 1, 2, 3, 4, 5}) {
		waitForMoreAcks(t, ledger, 50, "with free space")
		leave := int64(0) // no free blocks, so the Raft log may be unable to finish a write
		if round%2 == 1 {
			leave = int64(r.IntN(10 << 20)) // space for a few more log segments, which mail fills
		}
		d.fillBytes(leave)
		before, proc := ledger.ReplyCount("421 4.3.2"), s.Process()
		waitWhileAccepting(t, ledger, "the disk is full", func() bool {
			d.fillBytes(leave) // repeated, because log compaction frees space
			return ledger.ReplyCount("421 4.3.2") > before+20 || !proc.Alive()
		})
		time.Sleep(time.Duration(r.IntN(3000)) * time.Millisecond)
		if round > 3 {
			s.Kill()
			time.Sleep(time.Duration(r.IntN(1000)) * time.Millisecond)
		}
		for _, c := range customers {
			startCustomer(t, c)
		}
		t.Logf("round %d: %d acknowledged, %v", round, ledger.Acked(), ledger.Replies())
		d.clear()
		d.grow(fmt.Sprintf("%dm", 300+100*round)) // most of the space is used by mail
		waitForMoreAcks(t, ledger, 20, "when there is free space again")
		if round <= 3 && !proc.Alive() {
			t.Errorf("round %d: the server exited instead of waiting for free space:\n%s", round, proc.Log.Tail(20))
		}
		for _, c := range customers {
			c.Stop(true)
		}
	}
	load.Stop()
	starts := stop()
	if !s.Alive() {
		s.Start()
	}
	for _, c := range customers {
		startCustomer(t, c)
	}
	s.drain()
	s.Stop()
	t.Logf("the service manager had to start it %d times, including the starts after kills", starts)
	audit(t, ledger, s)
}

// Unrelated small files use up the file system's inodes.
func TestADiskWithoutInodesRefusesMailAndRecovers(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	d := newSmallDisk(t, "size=400m,nr_inodes=2000")
	s := d.newServer(harness.Settings{"node.low_space.soft_inodes": 300, "node.low_space.hard_inodes": 100})
	s.Expected = append(s.Expected, "")
	s.Start()
	ledger := harness.NewLedger()
	customers := newCustomers(t, s, ledger, 4)
	load := &harness.Load{Ledger: ledger, Addrs: []string{s.SMTP()}, NewRand: harness.Rand, Accounts: len(customers), Size: harness.RandomMessageSize, Pause: func(r *rand.Rand) int { return r.IntN(60) }}
	load.Start(6)
	stop := s.supervise()
	for _, leave := range []int64{200, 50, 1} {
		waitForMoreAcks(t, ledger, 50, "with inodes")
		d.fillInodes(leave)
		code := "452 4.3.1"
		if leave < 100 {
			code = "421 4.3.2"
		}
		before := ledger.ReplyCount(code)
		harness.Until(t, "mail is refused with "+code, func() bool { return ledger.ReplyCount(code) > before+5 })
		if leave == 50 {
			s.Kill()
			time.Sleep(500 * time.Millisecond)
		}
		for _, c := range customers {
			startCustomer(t, c)
		}
		time.Sleep(time.Second)
		d.clear()
		waitForMoreAcks(t, ledger, 50, "when there are inodes again")
	}
	load.Stop()
	if starts := stop(); starts > 1 {
		t.Errorf("the server had to be started %d times", starts)
	}
	s.drain()
	s.Stop()
	audit(t, ledger, s)
}

// ramfs does not support fallocate, and also reports that it has no space. NFS responds to fallocate in the same
// way.
func TestFileSystemWithoutFallocateWorks(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	d := mountDisk(t, "ramfs", "mode=700")
	s := d.newServer(harness.Settings{"node.low_space.soft_bytes": "1GiB", "node.low_space.hard_bytes": "256MiB"})
	s.Start()
	ledger := harness.NewLedger()
	customers := newCustomers(t, s, ledger, 4)
	load := &harness.Load{Ledger: ledger, Addrs: []string{s.SMTP()}, NewRand: harness.Rand, Accounts: len(customers), Size: harness.RandomMessageSize}
	load.Start(6)
	waitForMoreAcks(t, ledger, 100, "on ramfs")
	s.Kill()
	s.Start()
	waitForMoreAcks(t, ledger, 100, "after a kill")
	load.Stop()
	for _, c := range customers {
		startCustomer(t, c)
	}
	s.drain()
	s.Stop()
	audit(t, ledger, s)
}
