module baton

go 1.22
