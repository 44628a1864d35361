create table entry (id serial primary key, tenant text not null, amount int not null);
create index on entry (tenant, id);
