package install

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// maxBaseImageAge is the age at which the cached Debian base image is rebuilt.
const maxBaseImageAge = 30 * 24 * time.Hour

// chroot is a minimal Debian system in a directory. Its processes share the host's network but not its files.
type chroot struct {
	t    *testing.T
	root string

	initPID string // of the container, after boot
}

// chrootScript runs a program in the root directory given as the first argument. It must run in a private mount
// namespace that ends with the program, so that /proc is never still mounted when the directory is removed.
const chrootScript = `mount -t proc proc "$1/proc" && exec chroot "$@"`

// copyHostTools fills the current directory with the host's dpkg and the programs that the maintainer scripts and the
// tests call. That is much faster than debootstrap, but the user bsmtpd always exists and there is no systemd.
const copyHostTools = `
mkdir -p usr/bin usr/sbin etc/alternatives proc dev var/log var/lib/dpkg/updates var/lib/dpkg/alternatives
mkdir -m 1777 tmp
ln -s usr/bin bin
ln -s true usr/bin/deb-systemd-helper
mknod -m 666 dev/null c 1 3
tools=$(PATH=/usr/bin:/usr/sbin:/bin:/sbin which sh dpkg dpkg-deb dpkg-split dpkg-query update-alternatives ldconfig start-stop-daemon \
	cat chgrp chmod cksum cp diff env find getent grep install ln ls mkdir mv readlink realpath rm rmdir sed sort stat tar timeout tr true wc xargs)
cp $tools usr/bin
cp --parents $(ldd $tools 2>/dev/null | sed -n 's|^[^/]*\(/[^ ]*\) (0x.*|\1|p' | sort -u) $(/sbin/ldconfig -p | sed -n 's|.*libresolv.so.2 .*=> ||p') .
printf 'root:x:0:0::/:/bin/sh\nbsmtpd:x:64990:64990::/var/lib/bsmtpd:/bin/false\n' >etc/passwd
printf 'root:x:0:\nbsmtpd:x:64990:\n' >etc/group
printf 'Package: %s\nStatus: install ok installed\nVersion: 99\nArchitecture: all\nMaintainer: none\nDescription: none\n\n' adduser libc6 >var/lib/dpkg/status
`

// newChroot unpacks the base image with any extra packages into a temporary directory. Below the long tier it
// uses copyHostTools instead. It skips the test if it lacks root privileges or the required tools.
func newChroot(t *testing.T, packages ...string) *chroot {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("only root can install packages")
	}
	for _, program := range []string{tier.Pick("dpkg", "dpkg", "debootstrap"), "dpkg-deb", "unshare"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("%s is not installed: apt-get install %s", program, program)
		}
	}
	if out, err := exec.Command("unshare", "--mount", "true").CombinedOutput(); err != nil {
		t.Skipf("no mount namespace can be made here: %v %s", err, out)
	}
	c := &chroot{t: t, root: filepath.Join(t.TempDir(), "root")}
	if err := os.Mkdir(c.root, 0o755); err != nil {
		t.Fatal(err)
	}
	if tier.Pick(true, true, false) {
		mustRun(t, c.root, "sh", "-ec", copyHostTools)
		return c
	}
	mustRun(t, "", "tar", "-xf", baseImage(t, packages), "--numeric-owner", "-C", c.root)
	return c
}

var baseImageMu sync.Mutex // serializes the creation of the base image by parallel tests

// baseImage returns the path of a tar archive of a minimal Debian system, of the same release as the host. If the
// cached archive is missing or too old, debootstrap builds it from apt's mirror.
func baseImage(t *testing.T, packages []string) string {
	t.Helper()
	baseImageMu.Lock()
	defer baseImageMu.Unlock()
	release := strings.TrimSpace(mustRun(t, "", "sh", "-c", `. /etc/os-release && echo "$VERSION_CODENAME"`))
	cache, err := filepath.Abs("../../.cache/debian")
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(cache, strings.Join(append([]string{release}, packages...), "-")+".tar")
	if info, err := os.Stat(file); err == nil && time.Since(info.ModTime()) < maxBaseImageAge {
		return file
	}
	mirror := ""
	for line := range strings.Lines(mustRun(t, "", "apt-get", "indextargets", "--format", "$(REPO_URI) $(RELEASE) $(COMPONENT)", "Created-By: Packages")) {
		if f := strings.Fields(line); len(f) == 3 && f[1] == release && f[2] == "main" {
			mirror = f[0]
			break
		}
	}
	if mirror == "" {
		t.Skipf("apt does not say where it gets the packages of %q", release)
	}
	dir := filepath.Join(t.TempDir(), "new")
	// debootstrap mounts /proc. A private mount namespace ensures that the mount disappears when it exits.
	start := time.Now()
	if out, err := exec.Command("unshare", "--mount", "debootstrap", "--variant=minbase", "--include="+strings.Join(append([]string{"adduser"}, packages...), ","), release, dir, mirror).CombinedOutput(); err != nil {
		t.Skipf("debootstrap could not make a Debian: %v: %s", err, harness.Tail(string(out), 3))
	}
	t.Logf("debootstrap took %v", time.Since(start).Round(time.Second))
	if err := os.MkdirAll(cache, 0o755); err != nil {
		t.Fatal(err)
	}
	mustRun(t, "", "tar", "-cf", file+".new", "--numeric-owner", "--exclude=./var/cache/apt/archives/*.deb", "--exclude=./var/lib/apt/lists/*_*", "-C", dir, ".")
	if err := os.Rename(file+".new", file); err != nil {
		t.Fatal(err)
	}
	return file
}

// mustRun runs a program on the host and returns its standard output. The program must succeed.
func mustRun(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Dir = dir
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s%s", program, strings.Join(args, " "), err, out, stderr.String())
	}
	return string(out)
}

// try runs a shell command as root in the chroot's /tmp, and returns its combined output and error.
func (c *chroot) try(line string) (string, error) {
	cmd := exec.Command("unshare", "--mount", "sh", "-c", chrootScript, "-", c.root, "/bin/sh", "-c", "cd /tmp && "+line)
	if c.initPID != "" {
		cmd = exec.Command("nsenter", "--target", c.initPID, "--all", "/bin/sh", "-c", "cd /tmp && "+line)
	}
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND=noninteractive", "LC_ALL=C", "TZ=UTC"}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (c *chroot) run(line string) string {
	c.t.Helper()
	out, err := c.try(line)
	if err != nil {
		c.t.Fatalf("%s: %v\n%s", line, err, out)
	}
	return out
}

// expectOutput runs a shell command in the chroot and checks that its output contains want.
func (c *chroot) expectOutput(want, line string) {
	c.t.Helper()
	if out := c.run(line); !strings.Contains(out, want) {
		c.t.Errorf("%s says\n%sand not %q", line, out, want)
	}
}

func (c *chroot) exists(path string) bool {
	_, err := os.Lstat(filepath.Join(c.root, path))
	return err == nil
}

// expectExists checks that all paths exist in the chroot or, if want is false, that none does.
func (c *chroot) expectExists(want bool, paths ...string) {
	c.t.Helper()
	for _, path := range paths {
		if c.exists(path) != want {
			c.t.Errorf("%s is there: %v; want %v", path, !want, want)
		}
	}
}

func (c *chroot) read(path string) string {
	c.t.Helper()
	text, err := os.ReadFile(filepath.Join(c.root, path))
	if err != nil {
		c.t.Fatal(err)
	}
	return string(text)
}

// buildDeb packages an already built binary with the given version, and returns the package's path inside the
// chroot.
func (c *chroot) buildDeb(program, version string) string {
	c.t.Helper()
	return c.buildDebFrom("../..", program, version)
}

// buildDebFrom is like buildDeb, with the packaging of the given source tree.
func (c *chroot) buildDebFrom(sources, program, version string) string {
	c.t.Helper()
	cmd := exec.Command("make", "-s", "deb", "PROGRAM="+program, "VERSION="+version, "OUT="+filepath.Join(c.root, "tmp"))
	cmd.Dir = sources
	cmd.Env = append(os.Environ(), "DPKG_DEB_COMPRESSOR_TYPE=none")
	out, err := cmd.Output()
	if err != nil {
		c.t.Fatalf("make deb: %v\n%s", err, out)
	}
	return "/tmp/" + filepath.Base(strings.TrimSpace(string(out)))
}

// install installs a package with dpkg, skipping fsync to save time.
func (c *chroot) install(deb string) string {
	c.t.Helper()
	return c.run("dpkg --force-unsafe-io -i " + deb)
}

// serve starts bsmtpd as its systemd unit specifies, with additional settings. The server runs until it is stopped
// or the test ends.
func (c *chroot) serve(settings ...string) (p *harness.Process, smtp string) {
	c.t.Helper()
	unit := map[string]string{}
	for line := range strings.Lines(c.read("/usr/lib/systemd/system/bsmtpd.service")) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		unit[key] = value
	}
	line := unit["ExecStart"]
	for _, s := range append([]string{"smtpd.listen=127.0.0.1:0", "relay.listen=127.0.0.1:0", "api.address=", "login.radius.listen=",
		"delivery.resolver=127.0.0.1:1", "filter.lookups.resolver=127.0.0.1:1"}, settings...) {
		line += " --set " + s
	}
	userSpec := fmt.Sprintf("--userspec=%s:%s", unit["User"], unit["Group"])
	p, err := harness.Start([]string{"unshare", "--mount", "sh", "-c", `root=$1; who=$2; shift 2; mount -t proc proc "$root/proc" && exec chroot "$who" "$root" "$@"`,
		"-", c.root, userSpec, "/bin/sh", "-c", "cd " + unit["WorkingDirectory"] + " && exec " + line})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		if p.Alive() {
			p.Kill()
		}
	})
	if err := p.WaitForLog(harness.ReadyLine); err != nil {
		c.t.Fatalf("the service does not start: %v", err)
	}
	return p, p.Addr("smtpd.listen")
}
