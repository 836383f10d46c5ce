package sandbox

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
	"kernel.org/pub/linux/libs/security/libcap/psx"
)

// Sets of capabilities, a bit for each.
const (
	forLowPorts = 1 << unix.CAP_NET_BIND_SERVICE

	// Whoever has these may have been reaching his data, certificates or local mail by them.
	forFiles = 1<<unix.CAP_CHOWN | 1<<unix.CAP_DAC_OVERRIDE | 1<<unix.CAP_DAC_READ_SEARCH | 1<<unix.CAP_FOWNER

	// Root's cells become nobody, and must be ended all the same.
	forCells = 1<<unix.CAP_SETUID | 1<<unix.CAP_SETGID | 1<<unix.CAP_KILL
)

// capabilities has their names in the order of their numbers: capabilities(7).
const capabilities = "chown dac_override dac_read_search fowner fsetid kill setgid setuid setpcap linux_immutable net_bind_service " +
	"net_broadcast net_admin net_raw ipc_lock ipc_owner sys_module sys_rawio sys_chroot sys_ptrace sys_pacct sys_admin sys_boot sys_nice " +
	"sys_resource sys_time sys_tty_config mknod lease audit_write audit_control setfcap mac_override mac_admin syslog wake_alarm " +
	"block_suspend audit_read perfmon bpf checkpoint_restore"

// held are the capabilities that this process has, or may take up.
func held() (uint64, error) {
	var sets [2]unix.CapUserData
	err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0])
	return uint64(sets[1].Permitted)<<32 | uint64(sets[0].Permitted), err
}

func capabilityNames() []string {
	all, _ := held()
	out := []string{}
	for i, name := range strings.Fields(capabilities) {
		if all&(1<<i) != 0 {
			out = append(out, name)
		}
	}
	return out
}

// keepOnly gives up all other capabilities. The kernel has them for each thread.
func keepOnly(keep uint32) error {
	all, err := held()
	if err != nil || all == 0 {
		return err
	}
	keep &= uint32(all)
	head := &unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	sets := &[2]unix.CapUserData{{Effective: keep, Permitted: keep}}
	var pin runtime.Pinner
	defer pin.Unpin()
	pin.Pin(head)
	pin.Pin(sets)
	if _, _, e := psx.Syscall3(unix.SYS_CAPSET, uintptr(unsafe.Pointer(head)), uintptr(unsafe.Pointer(sets)), 0); e != 0 {
		return fmt.Errorf("cannot drop capabilities (capset: %w)", e)
	}
	return nil
}

// hasThreads says why the threads of this process cannot be found. In a build with cgo, psx would kill it for that.
func hasThreads() error {
	if _, err := os.Stat(fmt.Sprintf("/proc/%d/task", os.Getpid())); err != nil {
		return fmt.Errorf("/proc is not mounted or belongs to another PID namespace: %w", err)
	}
	return nil
}

// setOnAllThreads is prctl(2).
func setOnAllThreads(option, value uintptr) error {
	if err := hasThreads(); err != nil {
		return err
	}
	if _, _, e := psx.Syscall6(unix.SYS_PRCTL, option, value, 0, 0, 0, 0); e != 0 {
		return os.NewSyscallError("prctl", e)
	}
	return nil
}

// dropCapabilities leaves those that a server may be depending on. No program that it starts gets more.
func dropCapabilities() error {
	if err := setOnAllThreads(unix.PR_SET_NO_NEW_PRIVS, 1); err != nil {
		return err
	}
	if os.Geteuid() == 0 {
		return keepOnly(forFiles | forCells)
	}
	if err := keepOnly(forFiles); err != nil {
		return err
	}
	if left := capabilityNames(); len(left) > 0 {
		return fmt.Errorf("the process keeps %s, which it may need to access its files: start it without these capabilities", strings.Join(left, ", "))
	}
	return nil
}

// keepingLowPorts changes the user, which would take all capabilities.
func keepingLowPorts(change func() error) error {
	if err := setOnAllThreads(unix.PR_SET_KEEPCAPS, 1); err != nil {
		return err
	}
	if err := change(); err != nil {
		return err
	}
	if err := keepOnly(forLowPorts); err != nil {
		return err
	}
	if err := unix.Access(ownProgram, unix.X_OK); os.IsPermission(err) {
		return fmt.Errorf("that user cannot execute this program, which is required for attachment inspection; run: chmod a+rx %s", resolved(ownProgram))
	}
	return nil
}
