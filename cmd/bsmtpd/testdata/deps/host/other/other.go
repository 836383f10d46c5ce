package other // want the package comment of host does not list other

import (
	"os"

	_ "example.com/fixture/mail/srs" // want its folder comes later
)

func Read() ([]byte, error) { return os.ReadFile("x") } // want only host may use os.ReadFile
