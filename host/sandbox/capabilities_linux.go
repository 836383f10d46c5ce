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
	bindCaps = 1 << unix.CAP_NET_BIND_SERVICE

	// Whoever has these may have been reaching his data, certificates or local mail by them.
	fileCaps = 1<<unix.CAP_CHOWN | 1<<unix.CAP_DAC_OVERRIDE | 1<<unix.CAP_DAC_READ_SEARCH | 1<<unix.CAP_FOWNER

	// Root's cells become nobody, and must be ended all the same.
	workerCaps = 1<<unix.CAP_SETUID | 1<<unix.CAP_SETGID | 1<<unix.CAP_KILL
)

// allCapabilityNames has their names in the order of their numbers: capabilities(7).
const allCapabilityNames = "chown dac_override dac_read_search fowner fsetid kill setgid setuid setpcap linux_immutable net_bind_service " +
	"net_broadcast net_admin net_raw ipc_lock ipc_owner sys_module sys_rawio sys_chroot sys_ptrace sys_pacct sys_admin sys_boot sys_nice " +
	"sys_resource sys_time sys_tty_config mknod lease audit_write audit_control setfcap mac_override mac_admin syslog wake_alarm " +
	"block_suspend audit_read perfmon bpf checkpoint_restore"

// permittedCaps are the capabilities that this process has, or may take up.
func permittedCaps() (uint64, error) {
	var sets [2]unix.CapUserData
	err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0])
	return uint64(sets[1].Permitted)<<32 | uint64(sets[0].Permitted), err
}

func capabilityNames() []string {
	permitted, _ := permittedCaps()
	out := []string{}
	for i, name := range strings.Fields(allCapabilityNames) {
		if permitted&(1<<i) != 0 {
			out = append(out, name)
		}
	}
	return out
}

// limitCaps gives up all other capabilities. The kernel has them for each thread.
func limitCaps(keep uint32) error {
	permitted, err := permittedCaps()
	if err != nil || permitted == 0 {
		return err
	}
	keep &= uint32(permitted)
	header := &unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	sets := &[2]unix.CapUserData{{Effective: keep, Permitted: keep}}
	var pin runtime.Pinner
	defer pin.Unpin()
	pin.Pin(header)
	pin.Pin(sets)
	if _, _, e := psx.Syscall3(unix.SYS_CAPSET, uintptr(unsafe.Pointer(header)), uintptr(unsafe.Pointer(sets)), 0); e != 0 {
		return fmt.Errorf("cannot drop capabilities (capset: %w)", e)
	}
	return nil
}

// checkProcTasks says why the threads of this process cannot be found. In a build with cgo, psx would kill it for that.
func checkProcTasks() error {
	if _, err := os.Stat(fmt.Sprintf("/proc/%d/task", os.Getpid())); err != nil {
		return fmt.Errorf("/proc is not mounted or belongs to another PID namespace: %w", err)
	}
	return nil
}

// prctlAllThreads is prctl(2).
func prctlAllThreads(option, value uintptr) error {
	if err := checkProcTasks(); err != nil {
		return err
	}
	if _, _, e := psx.Syscall6(unix.SYS_PRCTL, option, value, 0, 0, 0, 0); e != 0 {
		return os.NewSyscallError("prctl", e)
	}
	return nil
}

// dropCapabilities leaves those that a server may be depending on. No program that it starts gets more.
func dropCapabilities() error {
	if err := prctlAllThreads(unix.PR_SET_NO_NEW_PRIVS, 1); err != nil {
		return err
	}
	if os.Geteuid() == 0 {
		return limitCaps(fileCaps | workerCaps)
	}
	if err := limitCaps(fileCaps); err != nil {
		return err
	}
	if remaining := capabilityNames(); len(remaining) > 0 {
		return fmt.Errorf("the process keeps %s, which it may need to access its files: start it without these capabilities", strings.Join(remaining, ", "))
	}
	return nil
}

// withBindCapability changes the user, which would take all capabilities.
func withBindCapability(switchUser func() error) error {
	if err := prctlAllThreads(unix.PR_SET_KEEPCAPS, 1); err != nil {
		return err
	}
	if err := switchUser(); err != nil {
		return err
	}
	if err := limitCaps(bindCaps); err != nil {
		return err
	}
	if err := unix.Access(selfExe, unix.X_OK); os.IsPermission(err) {
		return fmt.Errorf("that user cannot execute this program, which is required for attachment inspection; run: chmod a+rx %s", realPath(selfExe))
	}
	return nil
}
