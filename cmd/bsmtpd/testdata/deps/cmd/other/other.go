package other // want cmd/other is not in a folder that topFolders lists
