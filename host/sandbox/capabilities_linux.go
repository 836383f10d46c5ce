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

// Capability sets, as bit masks.
const (
	bindCaps = 1 << unix.CAP_NET_BIND_SERVICE

	// A process that has these may depend on them to access its data, certificates or local mail.
	fileCaps = 1<<unix.CAP_CHOWN | 1<<unix.CAP_DAC_OVERRIDE | 1<<unix.CAP_DAC_READ_SEARCH | 1<<unix.CAP_FOWNER

	// Under root, workers switch to the user nobody, and the server must still be able to kill them.
	workerCaps = 1<<unix.CAP_SETUID | 1<<unix.CAP_SETGID | 1<<unix.CAP_KILL
)

// allCapabilityNames lists the names from capabilities(7) in numeric order.
const allCapabilityNames = "chown dac_override dac_read_search fowner fsetid kill setgid setuid setpcap linux_immutable net_bind_service " +
	"net_broadcast net_admin net_raw ipc_lock ipc_owner sys_module sys_rawio sys_chroot sys_ptrace sys_pacct sys_admin sys_boot sys_nice " +
	"sys_resource sys_time sys_tty_config mknod lease audit_write audit_control setfcap mac_override mac_admin syslog wake_alarm " +
	"block_suspend audit_read perfmon bpf checkpoint_restore"

// permittedCaps returns the permitted capability set of this process.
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

// limitCaps drops all capabilities except keep. Capabilities are per thread, so it changes every thread.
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

// checkProcTasks returns an error if the threads of this process cannot be listed in /proc. In a cgo build, package
// psx would kill the process in that case.
func checkProcTasks() error {
	if _, err := os.Stat(fmt.Sprintf("/proc/%d/task", os.Getpid())); err != nil {
		return fmt.Errorf("/proc is not mounted or belongs to another PID namespace: %w", err)
	}
	return nil
}

// prctlAllThreads calls prctl(2) on every thread.
func prctlAllThreads(option, value uintptr) error {
	if err := checkProcTasks(); err != nil {
		return err
	}
	if _, _, e := psx.Syscall6(unix.SYS_PRCTL, option, value, 0, 0, 0, 0); e != 0 {
		return os.NewSyscallError("prctl", e)
	}
	return nil
}

// dropCapabilities drops all capabilities that the server cannot be depending on. It also sets no_new_privs, so
// that child processes cannot gain any.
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

// withBindCapability calls switchUser and retains CAP_NET_BIND_SERVICE. Switching users normally clears all
// capabilities.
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
