package tutorial

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/manual"
	"bsmtpd/test/netns"
	"bsmtpd/test/tier"
)

var errNamespace error // why the test cannot have a network namespace

func TestMain(m *testing.M) {
	if tier.Pick(false, true, true) {
		code, run, err := netns.Enter()
		if !run {
			os.Exit(code)
		}
		errNamespace = err
	}
	harness.Main(m.Run)
}

// Every command must succeed. A text block is the expected output of the command before it, with "..." as a wildcard.
func TestTutorial(t *testing.T) {
	tier.Integration(t)
	if errNamespace != nil {
		t.Skip(errNamespace)
	}
	harness.Need(t, "swaks", "swaks")
	harness.Need(t, "curl", "curl")
	harness.Need(t, "radclient", "freeradius-utils")
	harness.Need(t, "smtp-sink", "postfix")
	harness.Need(t, "ip", "iproute2")
	sh := shell{t, t.TempDir()}
	sh.run(fmt.Sprintf("ip link set lo up && mkdir bin && ln -s %q bin/bsmtpd", harness.Program(t)))

	last, checked := "", 0
	for _, block := range manual.Blocks(manual.Pages(t, "../../doc")["tutorial.md"]) {
		switch {
		case block.Language == "text":
			sh.expect(last, block.Text)
			checked++
		case strings.Contains(block.Text, "bsmtpd serve"):
			sh.start(block.Text, "server.log")
			sh.expect("cat server.log", "msg=ready")
		case strings.Contains(block.Text, "smtp-sink"):
			sh.start(strings.Replace(block.Text, "smtp-sink", "smtp-sink -u postfix", 1), "sink.log")
			harness.Retry(t, "smtp-sink listens", func() error {
				conn, err := net.Dial("tcp", "127.0.0.1:2626")
				if err != nil {
					return err
				}
				return conn.Close()
			})
		default:
			for _, last = range block.Commands() {
				sh.run(last)
			}
		}
	}
	if checked == 0 {
		t.Error("the tutorial has no expected output")
	}
}

// shell runs command lines in the tutorial's working directory.
type shell struct {
	t   *testing.T
	dir string
}

func (s shell) command(line string) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), "bash", "-o", "pipefail", "-c", line)
	cmd.Dir, cmd.Env = s.dir, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + s.dir}
	return cmd
}

func (s shell) run(line string) string {
	out, err := s.command(line).CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", line, err, out)
	}
	return string(out)
}

// start runs a server until the test ends.
func (s shell) start(line, log string) {
	s.run("touch " + log)
	cmd := s.command("exec >" + log + " 2>&1 " + line)
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { cmd.Wait() })
}

// expect repeats a read-only command until its output matches, because delivery is asynchronous.
func (s shell) expect(line, want string) {
	pattern := regexp.MustCompile(regexp.MustCompile(` ?(\\\.){3} ?`).ReplaceAllString(regexp.QuoteMeta(strings.TrimSpace(want)), ".*"))
	harness.Retry(s.t, fmt.Sprintf("%s prints %q", line, want), func() error {
		if out := s.run(line); !pattern.MatchString(out) {
			return fmt.Errorf("it prints:\n%s", out)
		}
		return nil
	})
}
