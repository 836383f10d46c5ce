// Package scripts tests the scripts that make calls.
package scripts

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// stubTestScript takes the place of test.sh. It logs its stage, and fails or kills its caller on request.
const stubTestScript = `#!/bin/sh
printf '%s ' "$2" >>ran
[ "$2" != "$KILL" ] || kill -KILL $PPID
echo "left out: ${MISSING:-nothing}"
[ "$2" != "$FAIL" ]
`

func TestReleaseCheckContinuesWhereItStopped(t *testing.T) {
	dir := t.TempDir()
	script, err := os.ReadFile("long.sh")
	for _, err := range []error{
		err,
		os.MkdirAll(dir+"/test/scripts", 0o700),
		os.WriteFile(dir+"/test/scripts/long.sh", script, 0o700),
		os.WriteFile(dir+"/test/scripts/test.sh", []byte(stubTestScript), 0o700),
		os.WriteFile(dir+"/git", []byte("#!/bin/sh\ncase $* in *rev-parse*) echo ${COMMIT:-none};; esac\n"), 0o700),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	const all = "portable packages scenarios simulations race fuzz peers system install soak"
	for _, step := range []struct {
		env, stages string
		ok          bool
		output      string
	}{
		{"COMMIT=aaaa FAIL=scenarios KILL=race", "portable packages scenarios simulations race", false, ""},
		{"STAGES=none", "", true, "continues with: scenarios race fuzz"},
		{"COMMIT=bbbb FAIL=soak", "scenarios race fuzz peers system install soak", false, "aaaa\nscenarios    passed"},
		{"COMMIT=cccc", "soak", true, "bbbb\nsoak         passed"},
		{"COMMIT=cccc STAGES=none", "", true, "9 stages ran on another commit"},
		{"STAGES=fuzz,race SCALE=2", "fuzz race", true, "incomplete at scale 2"},
		{"SCALE=2", "portable packages scenarios simulations peers system install soak", true, "All stages have passed"},
		{"FAIL=fuzz", all, false, "continues with: fuzz\n"},
		{"RESTART=1", all, true, "All stages have passed"},
		{"STAGES=race KILL=race", "race", false, ""},
		{"", "race", true, "All stages have passed"},
		{"STAGES=peers MISSING=exim", "peers", true, "1 tests or programs were left out"},
		{"RESTART=no", "", false, "RESTART=no"},
		{"GOFLAGS=-run=None", "", false, "GOFLAGS"},
		{"STAGES=rice", "", false, "unknown stage rice"},
		{"SCALE=0", "", false, "SCALE=0"},
		{"TEST_FLAGS=-short", "", false, "TEST_FLAGS"},
	} {
		os.Remove(dir + "/ran")
		cmd := exec.Command("bash", dir+"/test/scripts/long.sh")
		cmd.Env = append(strings.Fields(step.env), "PATH="+dir+":"+os.Getenv("PATH"))
		output, err := cmd.CombinedOutput()
		ran, _ := os.ReadFile(dir + "/ran") // missing if no stage ran
		if got := strings.TrimSpace(string(ran)); got != step.stages {
			t.Fatalf("%s: ran %q, want %q", step.env, got, step.stages)
		}
		if (err == nil) != step.ok || !strings.Contains(string(output), step.output) {
			t.Fatalf("%s: error %v; want success = %t and %q in:\n%s", step.env, err, step.ok, step.output, output)
		}
	}
}
