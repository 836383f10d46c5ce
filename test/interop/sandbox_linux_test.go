package interop

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

func (s *server) status() wire.Status {
	s.t.Helper()
	st, err := s.API.Status(context.Background())
	if err != nil {
		s.t.Fatal(err)
	}
	return st
}

// requireSandboxed checks that both the server and the kernel report the sandbox as active. It skips the test if
// the system does not support the sandbox.
func (s *server) requireSandboxed() *wire.Sandbox {
	s.t.Helper()
	c := s.status().Confinement
	for _, reason := range []string{c.WhyNoLandlock, c.WhyNoSeccomp} {
		if strings.Contains(reason, "kernel") || strings.Contains(reason, "Linux") || strings.Contains(reason, "container") || strings.Contains(reason, "CPU architecture") {
			s.t.Skip(reason)
		}
	}
	if !c.Landlock || !c.Seccomp {
		s.t.Fatal(c)
	}
	s.checkThreadStatus("Seccomp:\t2", "NoNewPrivs:\t1")
	return c
}

func (s *server) checkThreadStatus(lines ...string) {
	s.t.Helper()
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", s.Process().PID()))
	for _, name := range threads {
		if text, err := os.ReadFile(name); err == nil {
			expectContains(s.t, string(text), lines...)
		}
	}
}

func (s *server) waitForWarning(parts ...string) {
	s.t.Helper()
	harness.Until(s.t, "status warns of "+parts[0], func() bool { return strings.Contains(strings.Join(s.status().Warnings, "\n"), parts[0]) })
	expectContains(s.t, strings.Join(s.status().Warnings, "\n"), parts...)
}

// replaceSymlink atomically creates or replaces a symbolic link.
func replaceSymlink(t *testing.T, link, to string) {
	t.Helper()
	requireNoError(t, os.MkdirAll(filepath.Dir(link), 0o755), os.Symlink(to, link+".new"), os.Rename(link+".new", link))
}

// checkAttachmentInspection checks that a sandboxed attachment worker finds an executable in an archive.
func (s *server) checkAttachmentInspection(login string) {
	s.t.Helper()
	var archive bytes.Buffer
	z := zip.NewWriter(&archive)
	w, err := z.Create("setup.exe")
	io.WriteString(w, windowsProgram())
	requireNoError(s.t, err, z.Close())
	s.addCustomer(login, "127.0.0.1:1", "--filtered")
	c := connect(s.t, s.SMTP()).hello()
	defer c.conn.Close()
	c.expect("250", "MAIL FROM:<anna@world.example>")
	c.expect("250", "RCPT TO:<info@"+login+".example>")
	c.expect("354", "DATA")
	c.expect("250", "From: anna@world.example\r\nSubject: papers\r\nMIME-Version: 1.0\r\nContent-Type: application/zip; name=papers.zip\r\n"+
		"Content-Transfer-Encoding: base64\r\n\r\n"+base64.StdEncoding.EncodeToString(archive.Bytes())+"\r\n.")
	expectContains(s.t, s.CLI("quarantine", "show", strings.TrimSpace(s.CLI("quarantine", "list", "-q", "--account", login))), "papers.zip › setup.exe")
	if strings.Contains(s.Log().String(), "not fully sandboxed") {
		s.t.Error("a cell could not confine itself")
	}
}

// killWorkers kills the server's child processes, so that it must start a new worker.
func (s *server) killWorkers() {
	statusFiles, _ := filepath.Glob("/proc/[0-9]*/status")
	for _, name := range statusFiles {
		text, _ := os.ReadFile(name)
		if pid := 0; bytes.Contains(text, fmt.Appendf(nil, "\nPPid:\t%d\n", s.Process().PID())) {
			if fmt.Sscanf(name, "/proc/%d/", &pid); pid > 0 {
				syscall.Kill(pid, syscall.SIGKILL)
			}
		}
	}
}

func filterSettings() harness.Settings {
	return harness.Settings{"filter.lookups.resolver": []string{"127.0.0.1:1"}, "filter.defaults": []string{"greylist=off", "recipients=off"}}
}

func TestSandboxedServerSurvivesFileReplacement(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	certDir, volume, bin := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "bsmtpd")
	renew := func(name string) { // replace the files as certbot does
		cert, key := writeSelfSignedCert(t, t.TempDir(), name)
		for link, file := range map[string]string{"cert": cert, "key": key} {
			requireNoError(t, os.MkdirAll(certDir+"/archive/mx", 0o700), os.Rename(file, certDir+"/archive/mx/"+link+"-"+name))
			replaceSymlink(t, certDir+"/live/mx/"+link, "../../archive/mx/"+link+"-"+name)
		}
	}
	renew("old.example")
	s := newServer(t, filterSettings().With(harness.Settings{"api.tls_cert": certDir + "/live/mx/cert", "api.tls_key": certDir + "/live/mx/key"}))
	swap := func(version string, extra harness.Settings) { // replace the file as Kubernetes does
		requireNoError(t, os.Mkdir(volume+"/"+version, 0o755), s.Settings.With(extra).Write(volume+"/"+version+"/bsmtpd.yaml"))
		replaceSymlink(t, volume+"/..data", version)
	}
	swap("..1", nil)
	s.Config = volume + "/bsmtpd.yaml"
	replaceSymlink(t, s.Config, "..data/bsmtpd.yaml")
	requireNoError(t, exec.Command("cp", harness.Program(t), bin).Run())
	s.Program = bin
	s.Expected = []string{"signal: killed"}
	s.Start()
	s.Program = "" // commands must not use the copy, which is replaced below
	s.requireSandboxed()

	renew("new.example")
	requireNoError(t, os.Rename(writeFile(t, bin+".new", "an upgrade"), bin))
	s.checkAttachmentInspection("before")
	s.killWorkers()
	s.checkAttachmentInspection("after")
	swap("..2", harness.Settings{"portal.time_zone": "Europe/Amsterdam", "node.log.level": "debug"})
	harness.Until(t, "the new configuration is taken", func() bool { return strings.Contains(s.Log().String(), "configuration reloaded") })
	s.checkHealthy()
	s.CLI("cluster", "snapshot")
	s.CLI("cluster", "backup", filepath.Join(t.TempDir(), "backup"))

	api := s.Addr("api.address")
	httpClient := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}}
	harness.Until(t, "the new certificate is shown", func() bool {
		r, err := httpClient.Get("https://" + api + "/healthz")
		requireNoError(t, err)
		r.Body.Close()
		return r.TLS.PeerCertificates[0].VerifyHostname("new.example") == nil
	})
}

func TestFileOutsideSandboxNeedsRestart(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	writeSecret := func(dir, text string) string {
		file := filepath.Join(dir, "secret")
		requireNoError(t, os.WriteFile(file, []byte(text), 0o600))
		return file
	}
	allowed, tokens := t.TempDir(), writeSecret(t.TempDir(), "# none\n")
	s := startServer(t, harness.Settings{"node.sandbox.read": []string{allowed}})
	s.Expected = []string{"configuration needs a restart"}
	s.requireSandboxed()

	s.WriteConfig(harness.Settings{"api.token_file": tokens})
	s.waitForWarning("api.token_file", "the previous one stays in effect", tokens, "restart the server")
	s.WriteConfig(harness.Settings{"login.radius.clients": []harness.Settings{{"network": "127.0.0.1/32", "secret_file": writeSecret(t.TempDir(), "a1b2c3")}}})
	s.waitForWarning("login.radius.clients[0].secret_file", "the previous one stays in effect", "restart the server")
	key := filepath.Join(t.TempDir(), "key")
	harness.Run(t, "", harness.Program(t), "key", "new", key)
	s.WriteConfig(harness.Settings{"node.encryption.key_file": key})
	s.waitForWarning("node.encryption.key_file", "the previous one stays in effect", "restart the server")
	expectContains(t, s.Try("key", "rotate").Stderr, "restart the server")
	s.Reload(harness.Settings{"api.token_file": writeSecret(allowed, "# none\n")})

	requireNoError(t, os.Rename(allowed, allowed+".old"), os.Mkdir(allowed, 0o700))
	s.waitForWarning("node.sandbox.read", "restart the server")

	s.Stop()
	s.Set(harness.Settings{"node.sandbox.landlock": "off"})
	s.Start()
	s.Reload(harness.Settings{"api.token_file": tokens})
	expectContains(t, s.CLI("status"), "partly", "no landlock: node.sandbox.landlock is off")
	expectContains(t, s.CLI("cluster", "status"), "sandbox (node1): partly")
}

// privilegedAddr returns the port on a loopback address derived from the process ID, so that concurrent test runs
// do not collide.
func privilegedAddr(port int) string {
	return fmt.Sprintf("127.95.%d.%d:%d", os.Getpid()>>7&255, os.Getpid()&127+1, port)
}

func TestRootBindsItsPortAndBecomesAnotherUser(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	harness.NeedRoot(t, "the user is changed")
	dir := publicTempDir(t)
	data := filepath.Join(dir, "data")
	s := newServer(t, filterSettings().With(harness.Settings{"node.data_dir": data, "smtpd.listen": []string{privilegedAddr(925)}, "node.sandbox.privileges": "require"}))
	s.Config = filepath.Join(dir, "bsmtpd.yaml")
	s.WriteConfig(nil)
	expectContains(t, s.expectStartFailure(), "node.sandbox.privileges is required", "running as root")
	expectContains(t, s.expectStartFailure("--set", "node.user=no-such-user"), `user "no-such-user" does not exist`)
	expectContains(t, s.expectStartFailure("--set", "node.user=65534"), "must be able to read the configuration")
	requireNoError(t, os.Chmod(s.Config, 0o644))
	expectContains(t, s.expectStartFailure("--set", "node.user=65534"), "Run as root: chown -R")

	requireNoError(t, os.RemoveAll(data))
	s.Set(harness.Settings{"node.user": "65534"})
	s.Start()
	if c := s.requireSandboxed(); c.State() != "yes" || len(c.Capabilities) > 0 {
		t.Errorf("it is confined so: %s", c)
	}
	s.checkThreadStatus("Uid:\t65534\t65534\t65534\t65534", "Gid:\t65534\t65534\t65534\t65534", "CapPrm:\t0000000000000000")
	s.checkAttachmentInspection("jansen")
	s.checkHealthy()
	expectContains(t, s.Metrics(), `bsmtpd_sandbox_active{by="privileges"} 1`, `bsmtpd_sandbox_active{by="landlock"} 1`, "bsmtpd_process_open_fds")
}

// launchWithSockets launches the server with inherited sockets, as systemd does.
func launchWithSockets(t *testing.T, s *server, sockets ...interface{ File() (*os.File, error) }) {
	t.Helper()
	var files []*os.File
	for _, socket := range sockets {
		f, err := socket.File()
		requireNoError(t, err)
		defer f.Close()
		files = append(files, f)
	}
	s.Wrap, s.Env = []string{"sh", "-c", `LISTEN_PID=$$ exec "$@"`, "-"}, []string{fmt.Sprint("LISTEN_FDS=", len(sockets))}
	s.Spawn = func(cmd *exec.Cmd) error {
		cmd.ExtraFiles = files
		return cmd.Start()
	}
	s.Launch()
}

func TestSocketActivationKeepsEarlyConnections(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	loopback := net.IPv4(127, 0, 0, 1)
	smtp, err1 := net.ListenTCP("tcp", &net.TCPAddr{IP: loopback})
	spare, err2 := net.ListenTCP("tcp", &net.TCPAddr{IP: loopback})
	radius, err3 := net.ListenUDP("udp", &net.UDPAddr{IP: loopback})
	requireNoError(t, err1, err2, err3)
	defer smtp.Close()
	defer spare.Close()
	defer radius.Close()
	s := newServer(t, harness.Settings{"smtpd.listen": []string{smtp.Addr().String()}, "login.radius.listen": radius.LocalAddr().String()})

	launchWithSockets(t, s, radius, spare, smtp)
	s.Wait()
	expectContains(t, s.Log().String(), spare.Addr().String()+"/tcp matches no listener")

	early := dial(t, smtp.Addr().String())
	launchWithSockets(t, s, smtp, early.conn.(*net.TCPConn))
	s.Wait()
	expectContains(t, s.Log().String(), "socket 2 of 2", "Accept=no")
	early.conn.Close()

	early = dial(t, smtp.Addr().String())
	launchWithSockets(t, s, radius, smtp)
	if greeting := early.readReply(); !strings.HasPrefix(greeting, "220 ") {
		t.Fatalf("a client that connected before startup got %q\n%s", greeting, s.Log())
	}
	s.addCustomer("jansen", "127.0.0.1:1")
	expectQueued(t, early.hello().sendData(newMessage("early", "info@jansen.example")))
	s.sendRADIUSStart("jansen", "one")
}
