package servercmd

import _ "example.com/fixture/host/sandbox"
