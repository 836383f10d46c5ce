package portal

import (
	"io/fs"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"bsmtpd/api/wire"
)

// operationsByRole returns wire.Me.Operations for each column of the API's table of rights.
var operationsByRole = sync.OnceValue(func() map[string][]string {
	text, err := os.ReadFile("../api/testdata/roles.txt")
	if err != nil {
		panic(err)
	}
	var columns []string
	out := map[string][]string{}
	for line := range strings.Lines(string(text)) {
		cells := strings.Fields(line)
		if len(cells) == 0 || cells[0] == "#" {
			continue
		}
		if columns == nil {
			columns = cells
		}
		for i, cell := range cells {
			if cell == "yes" {
				out[columns[i]] = append(out[columns[i]], cells[0])
			}
			if cell != "-" && slices.Contains(cells, "part") {
				out[columns[i]] = append(out[columns[i]], cells[0]+":part")
			}
		}
	}
	return out
})

// operations returns what the fixture's user may do in a request to the API.
func (fx *fixture) operations(r *http.Request) []string {
	switch {
	case r.Header.Get(wire.ForHeader) == "":
		return operationsByRole()[fx.role]
	case fx.role == "partner":
		return operationsByRole()["partner-for"]
	}
	return operationsByRole()["viewer"]
}

// A misspelled operation would hide a control from everyone.
func TestPagesNameOnlyExistingOperations(t *testing.T) {
	use := regexp.MustCompile(`(?:\.Can |\.Can\(|HandleStaffForm\(|RequireOperation\(|actionLink\(|operation: )"([^"]+)"`)
	files, _ := fs.Glob(os.DirFS("."), "*/*.*")
	seen := 0
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range use.FindAllStringSubmatch(string(text), -1) {
			seen++
			if !slices.Contains(operationsByRole()["admin"], m[1]) {
				t.Errorf("%s: the API has no operation %s", name, m[1])
			}
		}
	}
	if seen < 100 {
		t.Errorf("only %d uses were checked", seen)
	}
}
