package harness

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// Home makes the folder of a whole run of tests, whose name is the prefix and the process's ID. It removes those of
// runs that were killed: their networks, mounts and processes went with them.
func Home(prefix string, mode os.FileMode) (string, error) {
	old, _ := filepath.Glob(filepath.Join(os.TempDir(), prefix+"*"))
	for _, dir := range old {
		pid, err := strconv.Atoi(strings.TrimPrefix(filepath.Base(dir), prefix))
		if err == nil && syscall.Kill(pid, 0) == syscall.ESRCH {
			os.RemoveAll(dir)
		}
	}
	home := filepath.Join(os.TempDir(), prefix+strconv.Itoa(os.Getpid()))
	return home, os.Mkdir(home, mode)
}
