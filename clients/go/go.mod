module baton

go 1.27
