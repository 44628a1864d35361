create table if not exists baton_fence (resource text primary key, token bigint not null);
create table if not exists invoice (
    tenant text,
    number bigint,
    token bigint not null,
    primary key (tenant, number)
);
