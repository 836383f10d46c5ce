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

// confined skips where the kernel cannot, and looks whether the kernel agrees with what the server says.
func (s *server) confined() *wire.Confinement {
	s.t.Helper()
	c := s.status().Confinement
	for _, why := range []string{c.WhyNoLandlock, c.WhyNoSeccomp} {
		if strings.Contains(why, "kernel") || strings.Contains(why, "Linux") || strings.Contains(why, "container") || strings.Contains(why, "CPU architecture") {
			s.t.Skip(why)
		}
	}
	if !c.Landlock || !c.Seccomp {
		s.t.Fatal(c)
	}
	s.threadsSay("Seccomp:\t2", "NoNewPrivs:\t1")
	return c
}

func (s *server) threadsSay(lines ...string) {
	s.t.Helper()
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", s.Process().PID()))
	for _, name := range threads {
		if text, err := os.ReadFile(name); err == nil {
			mentions(s.t, string(text), lines...)
		}
	}
}

func (s *server) warns(words ...string) {
	s.t.Helper()
	harness.Until(s.t, "status warns of "+words[0], func() bool { return strings.Contains(strings.Join(s.status().Warnings, "\n"), words[0]) })
	mentions(s.t, strings.Join(s.status().Warnings, "\n"), words...)
}

// relink lets a link lead elsewhere, in one step.
func relink(t *testing.T, link, to string) {
	t.Helper()
	surely(t, os.MkdirAll(filepath.Dir(link), 0o755), os.Symlink(to, link+".new"), os.Rename(link+".new", link))
}

// opensFiles looks whether a cell finds a program in an archive.
func (s *server) opensFiles(login string) {
	s.t.Helper()
	var packed bytes.Buffer
	z := zip.NewWriter(&packed)
	w, err := z.Create("setup.exe")
	io.WriteString(w, windowsProgram())
	surely(s.t, err, z.Close())
	s.customer(login, "127.0.0.1:1", "--filtered")
	c := call(s.t, s.SMTP()).hello()
	defer c.conn.Close()
	c.expect("250", "MAIL FROM:<anna@world.example>")
	c.expect("250", "RCPT TO:<info@"+login+".example>")
	c.expect("354", "DATA")
	c.expect("250", "From: anna@world.example\r\nSubject: papers\r\nMIME-Version: 1.0\r\nContent-Type: application/zip; name=papers.zip\r\n"+
		"Content-Transfer-Encoding: base64\r\n\r\n"+base64.StdEncoding.EncodeToString(packed.Bytes())+"\r\n.")
	mentions(s.t, s.CLI("quarantine", "show", strings.TrimSpace(s.CLI("quarantine", "list", "-q", "--account", login))), "papers.zip › setup.exe")
	if strings.Contains(s.Log().String(), "not fully sandboxed") {
		s.t.Error("a cell could not confine itself")
	}
}

// endCells kills the server's children: the next one must be started anew.
func (s *server) endCells() {
	all, _ := filepath.Glob("/proc/[0-9]*/status")
	for _, name := range all {
		text, _ := os.ReadFile(name)
		if pid := 0; bytes.Contains(text, fmt.Appendf(nil, "\nPPid:\t%d\n", s.Process().PID())) {
			if fmt.Sscanf(name, "/proc/%d/", &pid); pid > 0 {
				syscall.Kill(pid, syscall.SIGKILL)
			}
		}
	}
}

func filtering() harness.Settings {
	return harness.Settings{"filter.ask.resolver": []string{"127.0.0.1:1"}, "filter.defaults": []string{"greylist=off", "recipients=off"}}
}

func TestAConfinedServerOutlivesWhatIsReplacedAroundIt(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	le, volume, bin := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "bsmtpd")
	renew := func(name string) { // as certbot
		cert, key := selfSigned(t, t.TempDir(), name)
		for link, file := range map[string]string{"cert": cert, "key": key} {
			surely(t, os.MkdirAll(le+"/archive/mx", 0o700), os.Rename(file, le+"/archive/mx/"+link+"-"+name))
			relink(t, le+"/live/mx/"+link, "../../archive/mx/"+link+"-"+name)
		}
	}
	renew("old.example")
	s := newServer(t, filtering().With(harness.Settings{"api.tls_cert": le + "/live/mx/cert", "api.tls_key": le + "/live/mx/key"}))
	swap := func(version string, more harness.Settings) { // as Kubernetes
		surely(t, os.Mkdir(volume+"/"+version, 0o755), s.Settings.With(more).Write(volume+"/"+version+"/bsmtpd.yaml"))
		relink(t, volume+"/..data", version)
	}
	swap("..1", nil)
	s.Config = volume + "/bsmtpd.yaml"
	relink(t, s.Config, "..data/bsmtpd.yaml")
	surely(t, exec.Command("cp", harness.Program(t), bin).Run())
	s.Program = bin
	s.Expected = []string{"signal: killed"}
	s.Start()
	s.Program = "" // commands must not use the copy, which is replaced below
	s.confined()

	renew("new.example")
	surely(t, os.Rename(write(t, bin+".new", "an upgrade"), bin))
	s.opensFiles("before")
	s.endCells()
	s.opensFiles("after")
	swap("..2", harness.Settings{"portal.zone": "Europe/Amsterdam", "node.log.level": "debug"})
	harness.Until(t, "the new configuration is taken", func() bool { return strings.Contains(s.Log().String(), "configuration reloaded") })
	s.works()
	s.CLI("cluster", "snapshot")
	s.CLI("cluster", "backup", filepath.Join(t.TempDir(), "backup"))

	api := s.Addr("api.address")
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}}
	harness.Until(t, "the new certificate is shown", func() bool {
		r, err := web.Get("https://" + api + "/healthz")
		surely(t, err)
		r.Body.Close()
		return r.TLS.PeerCertificates[0].VerifyHostname("new.example") == nil
	})
}

func TestAFileOutsideNeedsARestart(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	secret := func(dir, text string) string {
		file := filepath.Join(dir, "secret")
		surely(t, os.WriteFile(file, []byte(text), 0o600))
		return file
	}
	allowed, tokens := t.TempDir(), secret(t.TempDir(), "# none\n")
	s := serve(t, harness.Settings{"node.confine.read": []string{allowed}})
	s.Expected = []string{"configuration needs a restart"}
	s.confined()

	s.WriteConfig(harness.Settings{"api.token_file": tokens})
	s.warns("api.token_file", "the previous one stays in effect", tokens, "restart the server")
	s.WriteConfig(harness.Settings{"login.radius.clients": []harness.Settings{{"network": "127.0.0.1/32", "secret_file": secret(t.TempDir(), "a1b2c3")}}})
	s.warns("login.radius.clients[0].secret_file", "the previous one stays in effect", "restart the server")
	key := filepath.Join(t.TempDir(), "key")
	harness.Run(t, "", harness.Program(t), "key", "new", key)
	s.WriteConfig(harness.Settings{"node.encryption.key_file": key})
	s.warns("node.encryption.key_file", "the previous one stays in effect", "restart the server")
	mentions(t, s.Try("key", "exchange").Stderr, "restart the server")
	s.Reload(harness.Settings{"api.token_file": secret(allowed, "# none\n")})

	surely(t, os.Rename(allowed, allowed+".old"), os.Mkdir(allowed, 0o700))
	s.warns("node.confine.read", "restart the server")

	s.Stop()
	s.Set(harness.Settings{"node.confine.landlock": "off"})
	s.Start()
	s.Reload(harness.Settings{"api.token_file": tokens})
	mentions(t, s.CLI("status"), "partly", "no landlock: node.confine.landlock is off")
	mentions(t, s.CLI("cluster", "status"), "sandbox (node1): partly")
}

// lowPort is one of this test run's own.
func lowPort(port int) string {
	return fmt.Sprintf("127.95.%d.%d:%d", os.Getpid()>>7&255, os.Getpid()&127+1, port)
}

func TestRootBindsItsPortAndBecomesAnotherUser(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	harness.NeedRoot(t, "the user is changed")
	dir := openDir(t)
	data := filepath.Join(dir, "data")
	s := newServer(t, filtering().With(harness.Settings{"node.data_dir": data, "smtpd.listen": []string{lowPort(925)}, "node.confine.privileges": "require"}))
	s.Config = filepath.Join(dir, "bsmtpd.yaml")
	s.WriteConfig(nil)
	mentions(t, s.refuses(), "node.confine.privileges is required", "running as root")
	mentions(t, s.refuses("--set", "node.user=no-such-user"), `user "no-such-user" does not exist`)
	mentions(t, s.refuses("--set", "node.user=65534"), "must be able to read the configuration")
	surely(t, os.Chmod(s.Config, 0o644))
	mentions(t, s.refuses("--set", "node.user=65534"), "Run as root: chown -R")

	surely(t, os.RemoveAll(data))
	s.Set(harness.Settings{"node.user": "65534"})
	s.Start()
	if c := s.confined(); c.Word() != "yes" || len(c.Capabilities) > 0 {
		t.Errorf("it is confined so: %s", c)
	}
	s.threadsSay("Uid:\t65534\t65534\t65534\t65534", "Gid:\t65534\t65534\t65534\t65534", "CapPrm:\t0000000000000000")
	s.opensFiles("jansen")
	s.works()
	mentions(t, s.Metrics(), `bsmtpd_confined{by="privileges"} 1`, `bsmtpd_confined{by="landlock"} 1`, "bsmtpd_process_open_fds")
}

// handOver launches the server with inherited sockets, as systemd does.
func handOver(t *testing.T, s *server, sockets ...interface{ File() (*os.File, error) }) {
	t.Helper()
	var files []*os.File
	for _, socket := range sockets {
		f, err := socket.File()
		surely(t, err)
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

func TestASenderWaitsAtTheSocketThatIsHandedOver(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	here := net.IPv4(127, 0, 0, 1)
	smtp, err1 := net.ListenTCP("tcp", &net.TCPAddr{IP: here})
	spare, err2 := net.ListenTCP("tcp", &net.TCPAddr{IP: here})
	radius, err3 := net.ListenUDP("udp", &net.UDPAddr{IP: here})
	surely(t, err1, err2, err3)
	defer smtp.Close()
	defer spare.Close()
	defer radius.Close()
	s := newServer(t, harness.Settings{"smtpd.listen": []string{smtp.Addr().String()}, "login.radius.listen": radius.LocalAddr().String()})

	handOver(t, s, radius, spare, smtp)
	s.Wait()
	mentions(t, s.Log().String(), spare.Addr().String()+"/tcp matches no listener")

	early := dial(t, smtp.Addr().String())
	handOver(t, s, smtp, early.conn.(*net.TCPConn))
	s.Wait()
	mentions(t, s.Log().String(), "socket 2 of 2", "Accept=no")
	early.conn.Close()

	early = dial(t, smtp.Addr().String())
	handOver(t, s, radius, smtp)
	if greeting := early.reply(); !strings.HasPrefix(greeting, "220 ") {
		t.Fatalf("who came before the start hears %q\n%s", greeting, s.Log())
	}
	s.customer("jansen", "127.0.0.1:1")
	taken(t, early.hello().data(text("early", "info@jansen.example")))
	s.online("jansen", "one")
}
